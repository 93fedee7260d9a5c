//! Black-box tests: of the tree in `shape/`, of real processes in `processes/`.

// The manifest says why this is a normal dependency.
use cargo_metadata as _;
