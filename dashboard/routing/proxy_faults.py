"""Says which header of a request a proxy has left out or changed, and how to send it."""

import re

from django.conf import settings
from django.core.exceptions import DisallowedHost
from django.http import HttpRequest
from django.http.request import split_domain_port

# Set with the redirect to HTTPS. Browsers send it only over HTTPS, so it shows when that redirect would loop.
REDIRECTED = "__Host-fencewatch_redirected"
SEND_HOST = "A proxy must pass on the browser's Host header, with its port (nginx: proxy_set_header Host $http_host)."
SEND_SCHEME = "An HTTPS proxy must send X-Forwarded-Proto: https (nginx: proxy_set_header X-Forwarded-Proto https)."
NO_CLIENT = (
    "The proxy sends no X-Forwarded-For header, so all users share one limit on sign-in attempts"
    " (nginx: proxy_set_header X-Forwarded-For $remote_addr)."
)


def origin_fault(request: HttpRequest) -> str:
    """Return how the origin of a form differs from the address that its request names, or "" if that is not known."""
    sent = re.match(r"(https?)://([\w.:\[\]-]+)", request.headers.get("Origin") or request.headers.get("Referer", ""))
    own = f"{request.scheme}://{request.get_host()}"
    if sent is None or sent[0] == own:
        return ""
    sentences = [f"The form came from {sent[0]}, but the request arrived for {own}."]
    if sent[2] != request.get_host():
        sentences.append(SEND_HOST)
    if sent[1] == "https" and not request.is_secure():
        sentences.append(scheme_fault(request) or SEND_SCHEME)
    return " ".join(sentences)


def host_of(request: HttpRequest) -> str:
    """Return the request's host without its port, or "" if it is malformed."""
    return split_domain_port(request.META.get("HTTP_HOST", ""))[0]


def host_fault(request: HttpRequest) -> str:
    """Return why the request's host is refused, or "" if it is not."""
    if request.path.startswith(settings.STATIC_URL):  # WhiteNoise serves its files under any name
        return ""
    try:
        request.get_host()
    except DisallowedHost:
        if host := host_of(request):
            return f"The Host header names {host}, which FENCEWATCH_ALLOWED_HOSTS does not list. {SEND_HOST}"
        return f"The Host header is missing or malformed. {SEND_HOST}"
    return ""


def scheme_fault(request: HttpRequest) -> str:
    """Return why the request counts as plain HTTP, or "" if it is that, so that a redirect helps."""
    match request.META.get("HTTP_X_FORWARDED_PROTO"):
        case None:
            return f"The request has no X-Forwarded-Proto header, so it counts as plain HTTP. {SEND_SCHEME}"
        case "https":  # gunicorn has not believed it
            peer = request.META.get("REMOTE_ADDR")
            return f"X-Forwarded-Proto came from {peer}. If that is your proxy, add it to FENCEWATCH_PROXY_ADDRESSES."
        case "http" if REDIRECTED not in request.COOKIES:
            return ""
        case _:
            return f"The X-Forwarded-Proto header has another value than https. {SEND_SCHEME}"
