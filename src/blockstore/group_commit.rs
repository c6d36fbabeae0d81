//! Group commit without a thread: the caller that gets the lock commits the jobs of all callers
//! that wait for it.

use std::sync::mpsc::{SyncSender, sync_channel};

use parking_lot::Mutex;

use crate::Error;

/// The jobs that wait for a commit. Each belongs to a blocked thread, which bounds their number.
pub(crate) struct GroupCommit<J, R> {
    waiting: Mutex<Vec<(J, Reply<R>)>>,
}

type Reply<R> = SyncSender<Result<R, Error>>;

impl<J, R> GroupCommit<J, R> {
    pub(crate) fn new() -> Self {
        Self {
            waiting: Mutex::default(),
        }
    }

    /// Returns the result of `job`. `commit` gets a batch of jobs and must return their results in
    /// order.
    pub(crate) fn submit<W>(
        &self,
        job: J,
        writer: &Mutex<W>,
        commit: impl FnOnce(&mut W, Vec<J>) -> Vec<Result<R, Error>>,
    ) -> Result<R, Error> {
        let (reply, result) = sync_channel(1);
        self.waiting.lock().push((job, reply));

        let mut writer = writer.lock();
        if let Ok(result) = result.try_recv() {
            return result;
        }

        let (jobs, replies): (Vec<J>, Vec<Reply<R>>) = std::mem::take(&mut *self.waiting.lock())
            .into_iter()
            .unzip();
        let results = commit(&mut writer, jobs);
        assert_eq!(results.len(), replies.len(), "each job has one result");

        for (reply, result) in replies.into_iter().zip(results) {
            let _ = reply.send(result);
        }
        result.try_recv().unwrap_or(Err(Error::Stopped))
    }
}
