//! Fault injection for the fake Kubo daemon: stalled requests, errors and damaged DAGs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use parking_lot::MutexGuard;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_util::sync::CancellationToken;

use super::state::{error_response, query_values, single_chunk_response};
use super::{FakeKubo, Seen, Shared};

/// Faults that a test injects into the default responses of a [`FakeKubo`], and statistics about
/// stalled requests.
#[derive(Debug, Default)]
pub struct Faults {
    /// CIDs whose `pin/add` and `pin/rm` requests stall until [`Faults::release`].
    pub stalled: BTreeSet<String>,
    /// CIDs whose `pin/add` and `pin/rm` requests fail, with the error message for each.
    pub failing: BTreeMap<String, String>,
    /// If set, every `pin/ls` request fails with this message.
    pub list_error: Option<String>,
    /// If set, a streamed listing of all pins stalls after this many lines until
    /// [`Faults::release`].
    pub list_stalls_after: Option<usize>,
    /// If set, the daemon supports `dag/stat` and `refs`. `dag/stat` fails for these CIDs until
    /// `refs` repairs them.
    pub damaged: Option<BTreeSet<String>>,
    /// If set, the daemon poses as the proxy of another cluster and reports this status and error
    /// for each CID.
    pub cluster_statuses: Option<BTreeMap<String, (&'static str, &'static str)>>,
    /// The stalled requests whose client disconnected, each identified by its CID or, for a pin
    /// listing, its pin type.
    pub aborted: Vec<String>,
    /// Current and peak number of stalled requests, by RPC command.
    pub n_running: BTreeMap<String, (usize, usize)>,
    released: CancellationToken,
}

impl Faults {
    /// Resumes all stalled requests and stops stalling new ones.
    pub fn release(&mut self) {
        self.stalled.clear();
        self.list_stalls_after = None;
        std::mem::take(&mut self.released).cancel();
    }

    /// Returns the response that an injected fault produces for a command, or `None` if no fault
    /// applies.
    pub(super) fn response(&mut self, command: &str, cid: &str) -> Option<Vec<u8>> {
        let success = |body: &str| Some(single_chunk_response(format!("{body}\n")));
        match (command, &mut self.damaged) {
            ("pin/add" | "pin/rm", _) => {
                self.failing.get(cid).map(|message| error_response(message))
            }
            ("pin/ls", _) => self.list_error.as_deref().map(error_response),
            ("dag/stat", Some(damaged)) if damaged.contains(cid) => Some(error_response(
                "block was not found locally (offline): ipld: could not find QmX",
            )),
            ("dag/stat", Some(_)) => success("{}"),
            ("refs", Some(damaged)) => {
                damaged.remove(cid);
                success("{\"Ref\":\"QmX\",\"Err\":\"\"}")
            }
            _ => None,
        }
    }
}

impl FakeKubo {
    /// Locks the daemon's state and returns its faults. Drop the guard before calling any other
    /// method of the daemon.
    pub fn faults(&self) -> impl std::ops::DerefMut<Target = Faults> + '_ {
        MutexGuard::map(self.state(), |state| &mut state.faults)
    }
}

/// A request that must wait for [`Faults::release`].
pub(super) struct Stall {
    command: String,
    /// The CID that the stalled request is about or, for a pin listing, the requested pin type.
    subject: String,
    /// For a pin listing, the number of lines that are sent before the response stalls.
    n_lines: Option<usize>,
    released: CancellationToken,
}

impl Stall {
    /// Returns the stall that `faults` impose on a request, if any.
    pub(super) fn of(faults: &Faults, request: &Seen) -> Option<Self> {
        let (command, query) = request.line.split_once("/api/v0/")?.1.split_once('?')?;
        let (subject, n_lines) = match (command, query_values(query, "arg").pop()) {
            ("pin/add" | "pin/rm", Some(cid)) if faults.stalled.contains(&cid) => (cid, None),
            ("pin/ls", None) => (
                query_values(query, "type").pop()?,
                Some(faults.list_stalls_after?),
            ),
            _ => return None,
        };
        Some(Self {
            command: command.to_owned(),
            subject,
            n_lines,
            released: faults.released.clone(),
        })
    }

    /// Serves a request that a fault stalls. A pin or unpin takes effect after the stall; a pin
    /// listing is computed before it.
    pub(super) async fn serve<S>(
        self,
        socket: &mut S,
        shared: &Shared,
        request: &Seen,
    ) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let Some(n_lines) = self.n_lines else {
            self.wait(socket, shared).await?;
            let response = shared.state().execute(request);
            return socket.write_all(&response).await;
        };
        let response = shared.state().execute(request);
        // The headers and each chunk end with this byte sequence. The terminating chunk is always
        // held back.
        let ends = (0..response.len()).filter(|end| response[..*end].ends_with(b"\n\r\n"));
        let (first, rest) = response.split_at(ends.take(n_lines + 1).last().unwrap_or(0));
        socket.write_all(first).await?;
        self.wait(socket, shared).await?;
        socket.write_all(rest).await
    }

    /// Waits until the test releases the stalled request. Fails if the client disconnects first.
    async fn wait(&self, socket: &mut (impl AsyncRead + Unpin), shared: &Shared) -> io::Result<()> {
        {
            let mut state = shared.state();
            let (current, peak) = state
                .faults
                .n_running
                .entry(self.command.clone())
                .or_default();
            *current += 1;
            *peak = (*peak).max(*current);
        }
        let is_aborted = self
            .released
            .run_until_cancelled(socket.read_u8())
            .await
            .is_some();
        let faults = &mut shared.state().faults;
        faults
            .n_running
            .entry(self.command.clone())
            .and_modify(|(current, _)| *current -= 1);
        if is_aborted {
            faults.aborted.push(self.subject.clone());
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(())
    }
}
