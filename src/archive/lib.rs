//! Writes the content of a cluster to an off-site archive, and restores it.
