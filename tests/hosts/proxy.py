"""HAProxy with the shipped file, and clients that reach it by https."""

import csv
import socket
import ssl

import httpx

from tests.fixtures.skips import require
from tests.hosts.network import Host

NAME = "ops.example"
CERTIFICATE = "/etc/haproxy/fencewatch.pem"


def start_proxy(host: Host) -> None:
    require("openssl")
    host.add_package("haproxy", "haproxy.service", folders=["/etc/haproxy", "/var/lib/haproxy/dev"])
    host.run(
        *("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"),
        *("-subj", f"/CN={NAME}", "-addext", f"subjectAltName=IP:{host.address}"),
        *("-keyout", CERTIFICATE, "-out", CERTIFICATE),
    )
    host.install("proxy")
    host.run("systemctl", "start", "haproxy")


def client_of(proxy: Host) -> httpx.Client:
    """A client that repeats nothing."""
    return httpx.Client(
        base_url=f"https://{proxy.address}",
        headers={"Host": NAME, "Origin": f"https://{NAME}"},
        verify=ssl.create_default_context(cafile=proxy.path(CERTIFICATE)),
        timeout=90,
        trust_env=False,
    )


def in_use(proxy: Host) -> set[str]:
    """The servers that have passed the proxy's checks, such as `pages/pages1`."""
    with socket.socket(socket.AF_UNIX) as line:
        line.connect(f"{proxy.root}/run/haproxy.sock")
        line.sendall(b"show stat\n")
        rows = list(csv.DictReader(line.makefile()))
    return {
        f"{row['# pxname']}/{row['svname']}" for row in rows if row["status"] == "UP" and "OK" in row["check_status"]
    }
