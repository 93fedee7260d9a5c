//! Makes a debug build panic if a task uses a real file itself.
//!
//! A busy disk can take seconds for any operation, even for reading a small file. Meanwhile, the thread would send no
//! heartbeats and serve no requests, so the node would lose its leaderships.

use std::cell::Cell;
use std::future::poll_fn;

use crate::net::BoxFuture;

thread_local! {
    static IS_IN_TASK: Cell<bool> = const { Cell::new(false) };
}

/// Marks the thread until it is dropped, which a panic also does.
struct InTask;

impl Drop for InTask {
    fn drop(&mut self) {
        IS_IN_TASK.set(false);
    }
}

/// Forbids `task` to use files.
pub(crate) fn guarded<T: 'static>(mut task: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    Box::pin(poll_fn(move |context| {
        IS_IN_TASK.set(true);
        let _mark = InTask;
        task.as_mut().poll(context)
    }))
}

#[track_caller]
pub(crate) fn check_may_block() {
    debug_assert!(!IS_IN_TASK.get(), "use `Spawn::blocking` for files");
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use crate::{RealVfs, Spawn, Vfs as _};

    #[tokio::test]
    async fn a_task_may_use_files_only_through_a_blocking_call() {
        let (spawn, list) = (Spawn::real(), || RealVfs.list(".".as_ref()).is_ok());
        let direct = spawn.unboxed_task(async move { list() });
        assert!(direct.await.unwrap_err().is_panic());
        let indirect = spawn.task(async move { Spawn::real().blocking(list).await });
        assert!(indirect.await.unwrap().unwrap());
        assert!(list());
    }
}
