"""File upload handling."""

from tempfile import TemporaryFile
from typing import Any

from django.core.files.uploadedfile import UploadedFile
from django.core.files.uploadhandler import FileUploadHandler


class AnonymousFileUploadHandler(FileUploadHandler):
    """An upload handler that uses unnamed temporary files, which vanish even if the process is killed."""

    def new_file(self, *args: Any, **more: Any) -> None:
        """Open the temporary file."""
        super().new_file(*args, **more)
        self.written = TemporaryFile()  # noqa: SIM115  # Django closes it with the request

    def receive_data_chunk(self, raw_data: bytes, start: int) -> None:
        """Append a chunk to the file."""
        self.written.write(raw_data)

    def file_complete(self, file_size: int) -> UploadedFile[Any]:
        """Return the finished upload."""
        return UploadedFile(self.written, self.file_name, self.content_type, file_size, self.charset)
