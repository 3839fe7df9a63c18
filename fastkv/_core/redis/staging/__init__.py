"""The changes that commands have made, until their log entry is applied."""
