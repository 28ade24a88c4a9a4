"""Where a file goes that a browser sends: into a temporary file without a name, which ends with this process."""

from tempfile import TemporaryFile
from typing import Any

from django.core.files.uploadedfile import UploadedFile
from django.core.files.uploadhandler import FileUploadHandler


class NamelessFiles(FileUploadHandler):
    """Django's own handler uses files with names. They would stay if the process is killed."""

    def new_file(self, *args: Any, **more: Any) -> None:
        """Begin a file."""
        super().new_file(*args, **more)
        self.written = TemporaryFile()  # noqa: SIM115  # Django closes it with the request

    def receive_data_chunk(self, raw_data: bytes, start: int) -> None:
        """Write some bytes."""
        self.written.write(raw_data)

    def file_complete(self, file_size: int) -> "UploadedFile[Any]":
        """The whole file."""
        return UploadedFile(self.written, self.file_name, self.content_type, file_size, self.charset)
