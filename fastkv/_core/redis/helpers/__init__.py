"""Parsers and algorithms that the handlers of several commands share."""
