"""The way in and out: connections, frames, the batches that requests join, and answers."""
