"""The members of the cluster: who they are, what they report, and how they are administered."""
