//! Generic methods, which can only be named by calling them. These functions are compiled but never
//! run.
#![allow(
    unused_must_use,
    clippy::let_underscore_future,
    reason = "nothing here runs"
)]

use std::io::{empty, sink};

use cluster_compat::http::{mux, respond, server, tls};
use cluster_compat::types::{PeerMap, Pin};
use cluster_compat::{api, client, config, go};
use cluster_repl::cli::{ctl, exit, table};
use ipfs_cluster::wire::msgpack::{Reader, Writer};
use ipfs_cluster::{daemon, net, observe, store, task};
use tokio::net::TcpStream;

fn any<T>() -> T {
    unreachable!("nothing here runs")
}

fn compat() {
    api::Error::bad_request("");
    api::Error::internal("");
    client::Dialer::new(|_| any());
    config::ApiAuth::new("");
    go::path::ContentPath::<()>::parse("", |_| any());
    go::query::Query::is_altered(any(), |_| true);
    go::query::Query::set(any(), "", "");
    go::query::Query::add(any(), "", "");
    mux::Mux::<u8>::new([]);
    respond::Body::whole("");
    respond::Body::frames(futures::stream::empty());
    respond::Body::on_finish(any(), |_| ());
    respond::Lines::line(any(), &0);
    respond::Lines::document::<Pin>(any(), any());
    server::Server::new::<u8>(any(), any(), any());
    server::Server::serve_stream::<TcpStream>(any(), any(), any(), any());
    tls::Client::connect::<TcpStream>(any(), "", any());
    tls::Server::accept::<TcpStream>(any(), any(), any());
    PeerMap::retain(any(), |_, _| true);
}

fn repl() {
    cluster_repl::answer::Cell::text("");
    cluster_repl::answer::Cell::number(0);
    ctl::output::Failure::new("", "");
    ctl::output::Output::show::<Pin>(any(), any());
    ctl::output::Output::list::<Pin>(any(), None);
    ctl::output::Output::stream::<Pin>(any(), futures::stream::empty());
    exit::Failure::new("", "");
    table::Flag::string("", "", "");
}

fn root() {
    ipfs_cluster::cli::exit::Failure::new("", "");
    ipfs_cluster::cli::table::Flag::string("", "", "");
    daemon::demo::Demo::run(any(), |_| async {});
    daemon::offline::Offline::export(any(), sink());
    daemon::offline::Offline::dot(any(), sink());
    daemon::offline::Offline::import(any(), empty(), any());
    net::Network::protect(any(), []);
    observe::page::Page::sample(any(), &[], 0);
    observe::page::Page::single(any(), "", any(), "", 0);
    observe::trace::Span::set(any(), "", any);
    observe::trace::Span::fail(any(), any);
    observe::trace::Span::scope(any(), async {});
    store::Db::rebuild::<(), store::Error>(any(), |_, _, _| any());
    task::Tasks::spawn(any(), "", async {});
    task::Tasks::spawn_until_stopped(any(), "", async {});
    task::Tasks::read_ahead::<()>(any(), "", any(), 0);
    task::Tasks::every(any(), "", any(), true, || async {});
    Reader::list::<()>(any(), |_| any());
    Reader::map::<()>(any(), |_| any());
    Reader::record(any(), &[], |_, _| any());
    Writer::one(|_| ());
}
