//! A DNS server with one DNSLink record.

use std::net::UdpSocket;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::{RData, Record, RecordType};

use crate::chaos::network::CLIENTS_IP;

/// The server's thread ends within this time after the server is dropped.
const POLL_EVERY: Duration = Duration::from_secs(1);

pub(super) struct DnsServer {
    path: Arc<Mutex<Option<String>>>,
}

impl DnsServer {
    /// Serves the record of `domain` on the clients' network. No other name exists.
    pub(super) fn start(domain: &'static str) -> Self {
        let socket = UdpSocket::bind((CLIENTS_IP, 53)).unwrap();
        socket.set_read_timeout(Some(POLL_EVERY)).unwrap();

        let path = Arc::new(Mutex::new(None));
        let shared = Arc::downgrade(&path);
        thread::spawn(move || {
            let mut packet = [0; 1500];
            while let Some(path) = shared.upgrade() {
                let Ok((length, sender)) = socket.recv_from(&mut packet) else {
                    continue;
                };
                let query = Message::from_vec(&packet[..length]).unwrap();
                let response = respond(&query, domain, path.lock().unwrap().as_deref());
                socket.send_to(&response.to_vec().unwrap(), sender).unwrap();
            }
        });
        Self { path }
    }

    pub(super) fn point_to(&self, cid: &str) {
        *self.path.lock().unwrap() = Some(format!("/ipfs/{cid}"));
    }
}

fn respond(query: &Message, domain: &str, path: Option<&str>) -> Message {
    let mut response = Message::response(query.metadata.id, query.metadata.op_code);
    response.metadata.recursion_available = true;
    let question = &query.queries[0];
    response.add_query(question.clone());

    let is_for_link = question.name().to_ascii() == format!("_dnslink.{domain}.");
    match path {
        Some(path) if is_for_link && question.query_type() == RecordType::TXT => {
            // Kubo would cache the record by the real clock, so it has no time to live.
            let text = RData::TXT(TXT::try_from(format!("dnslink={path}")).unwrap());
            response.add_answer(Record::from_rdata(question.name().clone(), 0, text));
        }
        _ => response.metadata.response_code = ResponseCode::NXDomain,
    }
    response
}
