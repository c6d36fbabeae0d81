//! Placeholders for port numbers in recordings, because the numbers vary between runs.

use std::collections::BTreeMap;

use super::compare::mask_times;
use super::{Answer, Data, Step};

/// Maps port numbers to placeholder names. For example, `9096 => "cluster"` makes `{cluster}` stand
/// for port 9096.
pub type Ports = BTreeMap<u16, String>;

/// Returns a copy of a step whose request has port numbers in place of the placeholders.
pub(super) fn expand_ports(step: &Step, ports: &Ports) -> Step {
    let fill = |text: &str| {
        ports.iter().fold(text.to_owned(), |text, (port, name)| {
            text.replace(&format!("{{{name}}}"), &port.to_string())
        })
    };
    let mut step = step.clone();
    step.target = fill(&step.target);
    step.host = step.host.as_deref().map(fill);
    for (_, value) in &mut step.headers {
        *value = fill(value);
    }
    if let Some(Data::Text(text)) = &mut step.body {
        *text = fill(text);
    }
    step
}

/// Replaces the port numbers in a response with placeholders, and optionally masks timestamps.
pub(super) fn mask_ports(mut response: Answer, ports: &Ports, without_times: bool) -> Answer {
    let name = |text: &str| {
        let text = ports.iter().fold(text.to_owned(), |text, (port, name)| {
            replace_port(&text, *port, name)
        });
        if without_times {
            mask_times(&text)
        } else {
            text
        }
    };
    for (_, value) in response.headers.iter_mut().chain(&mut response.trailers) {
        *value = name(value);
    }
    let bytes = response.bytes.iter_mut();
    for data in response
        .chunks
        .iter_mut()
        .chain([&mut response.body])
        .chain(bytes)
    {
        if let Data::Text(text) = data {
            *text = name(text);
        }
    }
    response
}

/// Replaces a port number with `{name}`, unless its digits are part of a longer number.
fn replace_port(text: &str, port: u16, name: &str) -> String {
    let number = port.to_string();
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(&number) {
        let before = &rest[..at];
        let after = &rest[at + number.len()..];
        let is_part = before.ends_with(|c: char| c.is_ascii_digit())
            || after.starts_with(|c: char| c.is_ascii_digit());
        out.push_str(before);
        if is_part {
            out.push_str(&number);
        } else {
            out.push_str(&format!("{{{name}}}"));
        }
        rest = after;
    }
    out.push_str(rest);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_port_numbers_are_replaced() {
        let text = "/tcp/9096/p2p 127.0.0.1:9096, 19096 and 90961";
        assert_eq!(
            replace_port(text, 9096, "cluster"),
            "/tcp/{cluster}/p2p 127.0.0.1:{cluster}, 19096 and 90961"
        );
    }
}
