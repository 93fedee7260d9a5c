//! The name of the machine or container that this process runs on.

/// The host name, as `uname -n` prints it.
#[must_use]
pub fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}
