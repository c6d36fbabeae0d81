//! Renders the connectivity graph in the DOT language. Go: `cmd/ipfs-cluster-ctl/graph.go`.

use std::collections::BTreeMap;
use std::fmt::Write;

use cluster_types::ConnectGraph;
use cluster_types::text::one_line;

/// The colour and shape of one kind of graph node.
struct NodeStyle {
    colour: &'static str,
    shape: &'static str,
    is_self: bool,
}

const SELF: NodeStyle = NodeStyle {
    colour: "orange",
    shape: "box3d",
    is_self: true,
};
const TRUSTED: NodeStyle = NodeStyle {
    colour: "orange",
    shape: "box3d",
    is_self: false,
};
const OTHER: NodeStyle = NodeStyle {
    colour: "darkorange3",
    shape: "box3d",
    is_self: false,
};
const IPFS: NodeStyle = NodeStyle {
    colour: "turquoise3",
    shape: "cylinder",
    is_self: false,
};
const ERRORED: NodeStyle = NodeStyle {
    colour: "firebrick1",
    shape: "cylinder",
    is_self: false,
};

/// Returns the connections of each IPFS node that the graph shows.
fn ipfs_swarm(graph: &ConnectGraph, all_ipfs_peers: bool) -> BTreeMap<String, Vec<String>> {
    let mut swarm: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (id, peers) in &graph.ipfs_links {
        let peers: Vec<String> = peers.iter().map(ToString::to_string).collect();
        if all_ipfs_peers {
            for peer in &peers {
                swarm.entry(peer.clone()).or_default();
            }
        }

        let shown = peers
            .into_iter()
            .filter(|peer| all_ipfs_peers || graph.ipfs_links.contains_key(peer));
        swarm.insert(id.clone(), shown.collect());
    }
    swarm
}

/// Renders the graph as DOT. With `all_ipfs_peers`, IPFS nodes outside the cluster are included.
pub(super) fn dot(graph: &ConnectGraph, all_ipfs_peers: bool) -> String {
    let swarm = ipfs_swarm(graph, all_ipfs_peers);
    let mut out = String::from(
        "digraph cluster {\n/* The nodes of the connectivity graph */\n/* The cluster-service \
         peers */\n",
    );

    let self_id = graph.cluster_id.to_string();
    let mut cluster_nodes: BTreeMap<&str, String> = BTreeMap::new();
    out.push_str("subgraph  {\nrank=\"min\"\n");
    for (n, id) in graph.cluster_links.keys().enumerate() {
        let is_trusted = graph.cluster_trust_links.get(id).copied().unwrap_or(false);
        let (letter, style) = if *id == self_id {
            ('C', &SELF)
        } else if is_trusted {
            ('T', &TRUSTED)
        } else {
            ('C', &OTHER)
        };
        let name = graph.id_to_peername.get(id).map_or("", String::as_str);
        let node = format!("{letter}{n}");
        write_node(&mut out, &node, name, &shorten(id), id, style);
        cluster_nodes.insert(id, node);
    }
    out.push_str("}\n\n/* The ipfs peers */\nsubgraph  {\nrank=\"max\"\n");

    let mut ipfs_nodes: BTreeMap<&str, String> = BTreeMap::new();
    for id in swarm.keys() {
        let node = format!("I{}", ipfs_nodes.len());
        write_node(&mut out, &node, "IPFS", &shorten(id), id, &IPFS);
        ipfs_nodes.insert(id, node);
    }

    for id in graph
        .cluster_links
        .keys()
        .filter(|id| !graph.cluster_to_ipfs.contains_key(*id))
    {
        let node = format!("I{}", ipfs_nodes.len());
        write_node(&mut out, &node, "IPFS", "Errored", id, &ERRORED);
        ipfs_nodes.insert(id, node);
    }
    out.push_str("}\n\n/* Edges representing active connections in the cluster */\n");

    out.push_str("/* The connections among cluster-service peers */\n");
    for (id, peers) in &graph.cluster_links {
        for peer in peers {
            let from = cluster_nodes.get(id.as_str());
            let to = cluster_nodes.get(peer.to_string().as_str());
            write_edge(&mut out, from, to, "");
        }
    }

    out.push_str("\n/* The connections between cluster peers and their ipfs daemons */\n");
    for id in graph.cluster_links.keys() {
        let from = cluster_nodes.get(id.as_str());
        let (to, attributes) = match graph.cluster_to_ipfs.get(id) {
            Some(ipfs) => (ipfs_nodes.get(ipfs.to_string().as_str()), ""),
            None => (ipfs_nodes.get(id.as_str()), " [ style=\"dotted\" ]"),
        };
        write_edge(&mut out, from, to, attributes);
    }

    out.push_str("\n/* The swarm peer connections among ipfs daemons in the cluster */\n");
    for (id, peers) in &swarm {
        for peer in peers {
            let from = ipfs_nodes.get(id.as_str());
            let to = ipfs_nodes.get(peer.as_str());
            write_edge(&mut out, from, to, "");
        }
    }

    out.push('}');
    out
}

/// Writes an edge, unless one of its ends is not in the graph.
fn write_edge(out: &mut String, from: Option<&String>, to: Option<&String>, attributes: &str) {
    if let (Some(from), Some(to)) = (from, to) {
        let _ = writeln!(out, "{from} -> {to}{attributes}");
    }
}

fn write_node(out: &mut String, node: &str, name: &str, short: &str, id: &str, style: &NodeStyle) {
    let NodeStyle {
        colour,
        shape,
        is_self,
    } = style;
    let name = escape(name);
    let short = escape(short);
    // In a quoted attribute, a backslash could escape the closing quote.
    let id = escape(id).replace('\\', "&#92;");
    let border = if *is_self { " peripheries=\"2\"" } else { "" };

    let _ = writeln!(
        out,
        "{node} [label=< <B> {name} </B> <BR/> <B> {short} </B> > group=\"{id}\" \
         color=\"{colour}\" style=\"filled\" colorscheme=\"x11\" fontcolor=\"black\" \
         fontname=\"Arial\" shape=\"{shape}\"{border} ]"
    );
}

/// Escapes a text for an HTML-like label, where markup could add attributes or load a local file as
/// an image.
fn escape(text: &str) -> String {
    one_line(text)
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

/// Abbreviates a peer ID to its first two and last six characters.
fn shorten(id: &str) -> String {
    match (
        id.get(..2),
        id.len().checked_sub(6).and_then(|at| id.get(at..)),
    ) {
        (Some(first), Some(last)) => format!("{first}*{last}"),
        _ => id.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreachable_daemon_is_drawn_as_errored_node() {
        let one = "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt";
        let two = "12D3KooWMkHC3xeDUkNkT3bWSM7XAshpRqt6pYw1VRxCufeXQNhU";
        let ipfs = "12D3KooWLktuTSPdVMTXRDYxZKMHY3gAcw5ThNBwDu5yis2yZ8j3";
        let graph: ConnectGraph = serde_json::from_str(&format!(
            r#"{{"cluster_id":"{one}","id_to_peername":{{"{one}":"cluster0"}},"ipfs_links":{{"{ipfs}":[]}},
                "cluster_links":{{"{one}":["{two}"],"{two}":["{one}"]}},
                "cluster_trust_links":{{"{one}":true,"{two}":true}},"cluster_to_ipfs":{{"{one}":"{ipfs}"}}}}"#
        ))
        .unwrap();
        let rest = "style=\"filled\" colorscheme=\"x11\" fontcolor=\"black\" fontname=\"Arial\"";
        let expected = format!(
            "digraph cluster {{
/* The nodes of the connectivity graph */
/* The cluster-service peers */
subgraph  {{
rank=\"min\"
C0 [label=< <B> cluster0 </B> <BR/> <B> 12*hFJgSt </B> > group=\"{one}\" color=\"orange\" {rest} shape=\"box3d\" peripheries=\"2\" ]
T1 [label=< <B>  </B> <BR/> <B> 12*eXQNhU </B> > group=\"{two}\" color=\"orange\" {rest} shape=\"box3d\" ]
}}

/* The ipfs peers */
subgraph  {{
rank=\"max\"
I0 [label=< <B> IPFS </B> <BR/> <B> 12*2yZ8j3 </B> > group=\"{ipfs}\" color=\"turquoise3\" {rest} shape=\"cylinder\" ]
I1 [label=< <B> IPFS </B> <BR/> <B> Errored </B> > group=\"{two}\" color=\"firebrick1\" {rest} shape=\"cylinder\" ]
}}

/* Edges representing active connections in the cluster */
/* The connections among cluster-service peers */
C0 -> T1
T1 -> C0

/* The connections between cluster peers and their ipfs daemons */
C0 -> I0
T1 -> I1 [ style=\"dotted\" ]

/* The swarm peer connections among ipfs daemons in the cluster */
}}"
        );
        assert_eq!(dot(&graph, false), expected);
    }

    #[test]
    fn peer_names_are_escaped_in_labels() {
        let mut out = String::new();
        write_node(
            &mut out,
            "C0",
            "</B>> ]\nx [image=\"f\"] &\x1b",
            "<",
            "\" x=\\",
            &OTHER,
        );
        let expected = r#"C0 [label=< <B> &lt;/B&gt;&gt; ]\nx [image=&quot;f&quot;] &amp;\u{1b} </B> <BR/> <B> &lt; </B> > group="&quot; x=&#92;" "#;
        assert!(out.starts_with(expected), "{out}");
    }
}
