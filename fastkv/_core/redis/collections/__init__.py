"""How lists, hashes, sets, sorted sets and streams are stored: as counted B+trees."""
