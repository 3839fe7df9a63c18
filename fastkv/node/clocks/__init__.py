"""The cluster time, and the other measures of time that a node keeps."""
