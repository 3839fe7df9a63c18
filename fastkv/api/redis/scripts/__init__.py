"""What scripts need from a node and from its peers."""
