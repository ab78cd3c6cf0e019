//! Replicas have equal state, and prove it with digests.
