//! What is under `packaging/`, and the metrics and traces that operators collect.

mod helm;
mod monitoring;
mod observability;
mod packaging;
pub(crate) mod proxy_servers;
