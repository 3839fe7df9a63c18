"""Tests of the networking code that clients and nodes share."""
