//! The REST API client, which `ipfs-cluster-ctl` and the shell use too. Start with `RestClient`.

pub use cluster_client::{
    ApiUrl, Dialer, Error, ErrorKind, Host, Items, Options, Rehearsal, RestClient, Result,
    SetupError, TransportFailure, UrlError, Wait, WaitError, parse_path, status_filter,
    without_credentials,
};
