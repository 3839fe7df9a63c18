"""The console's page, and the routes with which it browses and edits data."""
