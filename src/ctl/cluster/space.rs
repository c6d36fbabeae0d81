//! The `health capacity` command, which is also `du`.

use args::table::Flag;
use cluster_types::go::time::Time;
use cluster_types::text::counted;
use cluster_types::{Capacity, GuestUsage, HealthPeer, SpaceUsage};

use crate::answer::{Cell, Rows};
use crate::lookup::peer_names::label;
use crate::output::format::{Lines, Text, put, put_line};
use crate::output::{Failure, Output};
use crate::request::Request;

/// Declares the flags of `health capacity`.
pub(crate) fn flags() -> Vec<Flag> {
    vec![
        Flag::int(
            "replication, r",
            "number of replicas; by default that of a new pin",
            0,
        ),
        Flag::bool(
            "parts",
            "show only what takes the space, which a terminal also gets without this flag",
        ),
    ]
}

/// Runs the `health capacity` command.
pub(crate) async fn capacity(
    request: &Request<'_>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let client = &request.client;
    let replicas = replicas(request)?;
    if request.flags.bool("parts") {
        return output.show(&client.space_usage().await?);
    }

    // This request makes the peer renew the figures of the next one.
    let usage = if output.is_for_person() {
        match client.space_usage().await {
            Err(error) if error.is_missing_route() => None,
            usage => Some(usage?),
        }
    } else {
        None
    };

    let capacity = match client.capacity(replicas).await {
        Err(error) if error.code == 403 && client.sees_only_own_pins().await? => {
            return output.show(&client.space_usage().await?);
        }
        capacity => capacity?,
    };
    if !output.is_for_person() || capacity.peers == 0 {
        return output.show(&capacity);
    }

    let copies = counted(capacity.replicas, "copy", "copies");
    let free = usable_space(&capacity, output);
    output.raw(&format!("Free: {free}, with {copies} of each file\n"))?;
    if let Some(usage) = usage {
        output.show(&usage)?;
        output.raw("\n")?;
    }

    let health = client.health_summary().await?;
    output.list(Some(&health.peers))
}

fn replicas(request: &Request<'_>) -> Result<Option<u64>, Failure> {
    if !request.flags.is_set("replication") {
        return Ok(None);
    }
    if request.flags.bool("parts") {
        return Err(Failure::new("", "--parts does not take --replication"));
    }

    let factor = request.flags.int("replication");
    match u64::try_from(factor) {
        Ok(n_replicas @ 1..) => Ok(Some(n_replicas)),
        _ => Err(Failure::new(
            "",
            format!("invalid --replication {factor}: it must be a positive number"),
        )),
    }
}

/// One line of what takes the space.
struct Part<'a> {
    name: String,
    /// The size of all replicas. A guest is not told hers.
    n_bytes: Option<u64>,
    guest: Option<&'a GuestUsage>,
}

fn parts(usage: &SpaceUsage) -> Vec<Part<'_>> {
    let part = |name: &str, n_bytes: u64| Part {
        name: name.to_owned(),
        n_bytes: Some(n_bytes),
        guest: None,
    };
    let guests = usage.guests.iter().map(|guest| Part {
        name: format!("guest {}", guest.name),
        n_bytes: guest.stored_bytes,
        guest: Some(guest),
    });
    let Some(cluster) = &usage.cluster else {
        return guests.collect();
    };

    let mut parts = vec![
        part("files", cluster.files_bytes),
        part("older versions", cluster.versions_bytes),
    ];
    parts.extend(guests);
    parts.push(part("trash", cluster.trash_bytes));
    if cluster.other_bytes > 0 {
        parts.push(part("other", cluster.other_bytes));
    }
    parts.push(part("free", cluster.free_bytes));
    parts
}

impl Text for SpaceUsage {
    fn text(&self, _: Time, out: &mut Lines) {
        for part in parts(self) {
            put!(out, "{}", part.name);
            if let Some(n_bytes) = part.n_bytes {
                let size = out.size(n_bytes);
                put!(out, " | All copies: {size}");
            }
            if let Some(guest) = part.guest {
                let usage = usage_of(guest, out);
                put!(out, " | {usage}");
            }
            out.end_line();
        }
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let size = |n_bytes: Option<u64>| n_bytes.map_or(Cell::Empty, Cell::Bytes);
        let row = |part: Part<'_>| {
            vec![
                Cell::text(part.name),
                size(part.n_bytes),
                size(part.guest.map(|guest| guest.used_bytes)),
                size(part.guest.and_then(|guest| guest.quota_bytes)),
            ]
        };

        let rows = parts(self).into_iter().map(row).collect();
        Some(Rows::new(&["what", "all copies", "uses", "quota"], rows))
    }
}

/// Formats what a guest uses, and her quota.
pub(super) fn usage_of(guest: &GuestUsage, out: &Lines) -> String {
    let quota = match guest.quota_bytes {
        Some(n_bytes) => out.size(n_bytes),
        None => cluster_types::NO_QUOTA.to_owned(),
    };
    format!("Uses: {} | Quota: {quota}", out.size(guest.used_bytes))
}

/// Formats how much more content fits, for example `4.0 GB of 10 GB`.
pub(crate) fn usable_space(capacity: &Capacity, output: &Output<'_>) -> String {
    let free = output.size(capacity.usable_free_bytes);
    format!("{free} of {}", output.size(capacity.usable_total_bytes))
}

impl Text for HealthPeer {
    fn text(&self, _: Time, out: &mut Lines) {
        out.line(label(&self.name, self.id));
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let row = vec![
            Cell::text(label(&self.name, self.id)),
            Cell::text(if self.online { "online" } else { "offline" }),
            self.used_bytes.map_or(Cell::Empty, Cell::Bytes),
            self.total_bytes.map_or(Cell::Empty, Cell::Bytes),
        ];
        Some(Rows::one(&["peer", "state", "used", "limit"], row))
    }
}

impl Text for Capacity {
    fn text(&self, _: Time, out: &mut Lines) {
        if self.peers == 0 {
            return out.line("No peer has reported the size of its IPFS repository yet.");
        }

        let space = |free, total| format!("{} free of {}", out.size(free), out.size(total));
        let raw = space(self.raw_free_bytes, self.raw_total_bytes);
        let usable = space(self.usable_free_bytes, self.usable_total_bytes);
        put_line!(
            out,
            "Raw:    {raw} on {}",
            counted(self.peers, "peer", "peers")
        );
        put_line!(
            out,
            "Usable: {usable} with {}",
            counted(self.replicas, "replica", "replicas")
        );
    }
}
