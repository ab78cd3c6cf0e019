//! The leader decides where the log starts.
