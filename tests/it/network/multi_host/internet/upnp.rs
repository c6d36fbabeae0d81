//! A UPnP router that keeps a list of mappings, and forwards nothing.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use base::task::Tasks;
use parking_lot::Mutex;
use test_support::hosts::Host;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio_util::sync::DropGuard;

const DEVICE: &str = "<root><device><serviceList><service>\
    <serviceType>urn:schemas-upnp-org:service:WANIPConnection:1</serviceType>\
    <SCPDURL>/actions</SCPDURL><controlURL>/control</controlURL>\
    </service></serviceList></device></root>";

const CONFLICT: u16 = 718;
const ONLY_PERMANENT_LEASES: u16 = 725;

/// The machine that has each outside port, by protocol and port.
type Mappings = BTreeMap<(String, String), String>;

/// A router that grants only permanent leases. Dropping it stops it.
pub(crate) struct UpnpRouter {
    mappings: Arc<Mutex<Mappings>>,
    _stop: DropGuard,
}

impl UpnpRouter {
    pub(crate) fn start(host: &Host, outside_ip: &'static str) -> Self {
        let control = host.listen();
        control.set_nonblocking(true).unwrap();
        let control = TcpListener::from_std(control).unwrap();

        let tasks = Tasks::new();
        let location = format!("http://{}/device", control.local_addr().unwrap());
        tasks.spawn_until_stopped("searches", serve_searches(search_socket(host), location));

        let mappings = Arc::<Mutex<Mappings>>::default();
        let shared = Arc::clone(&mappings);
        tasks.spawn_until_stopped("control", async move {
            while let Ok((socket, _)) = control.accept().await {
                // The client may have been killed.
                let _ = serve_request(socket, outside_ip, &shared).await;
            }
        });

        Self {
            mappings,
            _stop: tasks.token().drop_guard(),
        }
    }

    /// Returns the outside ports that lead to a host, those of TCP first.
    pub(crate) fn ports_of(&self, host: &Host) -> Vec<String> {
        let mappings = self.mappings.lock();
        let own = mappings.iter().filter(|(_, client)| *client == host.ip());
        own.map(|((_, port), _)| port.clone()).collect()
    }
}

fn search_socket(host: &Host) -> UdpSocket {
    let socket = host.enter(|| std::net::UdpSocket::bind("0.0.0.0:1900").unwrap());
    let group = Ipv4Addr::new(239, 255, 255, 250);
    socket
        .join_multicast_v4(&group, &host.ip().parse().unwrap())
        .unwrap();
    socket.set_nonblocking(true).unwrap();
    UdpSocket::from_std(socket).unwrap()
}

async fn serve_searches(socket: UdpSocket, location: String) {
    let response = format!("HTTP/1.1 200 OK\r\nLOCATION: {location}\r\n\r\n");
    while let Ok((_, client)) = socket.recv_from(&mut [0; 1500]).await {
        socket.send_to(response.as_bytes(), client).await.unwrap();
    }
}

async fn serve_request(
    socket: TcpStream,
    outside_ip: &str,
    mappings: &Mutex<Mappings>,
) -> std::io::Result<()> {
    let mut socket = BufReader::new(socket);
    let mut request = String::new();
    while socket.read_line(&mut request).await? > "\r\n".len() {}
    let length = between(&request, "content-length: ", "\r")
        .parse()
        .unwrap_or(0);
    (&mut socket)
        .take(length)
        .read_to_string(&mut request)
        .await?;

    let body = match between(&request, " ", " ") {
        "/device" => DEVICE.to_owned(),
        "/actions" => actions(),
        _ => {
            let result = perform(&request, outside_ip, &mut mappings.lock());
            format!("<Envelope><Body>{result}</Body></Envelope>")
        }
    };
    let response = format!("HTTP/1.0 200 OK\r\n\r\n{body}");
    socket.write_all(response.as_bytes()).await
}

fn actions() -> String {
    let argument =
        |name| format!("<argument><name>New{name}</name><direction>in</direction></argument>");
    let arguments = [
        "Protocol",
        "ExternalPort",
        "InternalClient",
        "LeaseDuration",
    ]
    .map(argument);
    let action = |name, arguments: &[String]| {
        let list = arguments.concat();
        format!("<action><name>{name}</name><argumentList>{list}</argumentList></action>")
    };

    let add = action("AddPortMapping", &arguments);
    let delete = action("DeletePortMapping", &arguments[..2]);
    format!("<scpd><actionList>{add}{delete}</actionList></scpd>")
}

fn perform(request: &str, outside_ip: &str, mappings: &mut Mappings) -> String {
    let argument = |name| between(request, &format!("<New{name}>"), "<").to_owned();
    let key = (argument("Protocol"), argument("ExternalPort"));
    let client = argument("InternalClient");

    let action = between(request, "#", "\"");
    if action == "DeletePortMapping" {
        mappings.remove(&key);
    } else if action == "AddPortMapping" {
        if argument("LeaseDuration") != "0" {
            return fault(ONLY_PERMANENT_LEASES);
        }
        if *mappings.entry(key).or_insert(client.clone()) != client {
            return fault(CONFLICT);
        }
    }

    let address = format!("<NewExternalIPAddress>{outside_ip}</NewExternalIPAddress>");
    format!("<{action}Response>{address}</{action}Response>")
}

fn fault(code: u16) -> String {
    format!(
        "<Fault><detail><UPnPError><errorCode>{code}</errorCode>\
         <errorDescription>refused</errorDescription></UPnPError></detail></Fault>"
    )
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = text.split_once(start).unwrap_or_default();
    rest.split(end).next().unwrap()
}
