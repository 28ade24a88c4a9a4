"""The settings that `startproject` writes, without DEBUG, with PostgreSQL, and with the lines that the queue asks for."""

import os
from urllib.parse import urlsplit

QUEUE = os.environ["BENCH_QUEUE"]
_ADDRESS = urlsplit(os.environ["BENCH_DATABASE_URL"])

SECRET_KEY = "benchmark" * 8
ALLOWED_HOSTS = ["localhost"]
ROOT_URLCONF = "tests.benchmarks.shop.urls"
INSTALLED_APPS = [
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.sessions",
    "django.contrib.messages",
    "tests.benchmarks.shop",
]
MIDDLEWARE = [
    "django.middleware.security.SecurityMiddleware",
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.common.CommonMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "django.middleware.clickjacking.XFrameOptionsMiddleware",
]
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": _ADDRESS.path.removeprefix("/"),
        "USER": "shop",
        "PASSWORD": _ADDRESS.password,
        "HOST": _ADDRESS.hostname,
        "PORT": _ADDRESS.port,
        "CONN_MAX_AGE": int(os.environ.get("BENCH_CONN_MAX_AGE", "0")),  # 0 is Django's default
    }
}

if QUEUE == "procrastinate":
    INSTALLED_APPS.insert(0, "procrastinate.contrib.django")
