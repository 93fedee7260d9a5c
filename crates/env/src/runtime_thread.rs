//! A thread with a runtime of its own, for asynchronous work that must not delay a node's requests.

use std::io;

use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// A real thread that runs futures. Dropping it cancels them.
#[derive(Debug)]
pub struct RuntimeThread(Option<Runtime>);

impl RuntimeThread {
    /// Starts the thread.
    ///
    /// # Errors
    /// The operating system refuses a thread or its timers.
    pub fn start(name: &str) -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder
            .worker_threads(1)
            .thread_name(name)
            .enable_all()
            .build()?;
        Ok(Self(Some(runtime)))
    }

    /// Runs `future` on the thread, and cancels it if the returned future is dropped.
    ///
    /// # Errors
    /// The future has panicked.
    pub async fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> io::Result<T> {
        let runtime = self.0.as_ref().ok_or(io::ErrorKind::BrokenPipe)?;
        AbortOnDropHandle::new(runtime.spawn(future))
            .await
            .map_err(io::Error::other)
    }
}

impl Drop for RuntimeThread {
    fn drop(&mut self) {
        // Waiting for a runtime is not allowed inside another one.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
