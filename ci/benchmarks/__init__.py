"""The servers, loads and reports of `ci/versus`."""
