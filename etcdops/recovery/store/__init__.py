"""The files of a store, and the places that keep them: a folder, SFTP or S3."""
