//! Tests of request routing by host name.

use cluster_config::Embedded;

use super::*;

const CID_V0: &str = "QmYwAPJzv5CZsnA625s3Xf2nemtYgPpHdWEz79ojWnPbdG";
const CID: &str = "bafybeie5nqv6kd3qnfjupgvz34woh3oksc3iau6abmyajn7qvtf6d2ho34";
const PEER: &str = "12D3KooWRBy97UB99e3J6hiPesre1MZeuNQvfan4gBziswrRJsNK";
const KEY: &str = "k51qzi5uqu5dlvj2baxnqndepeb86cbk3ng7n3i46uzyxzyqj2xjonzllnv0v8";

fn hosts() -> Hosts {
    let gateway = |allows_deserialized| PublicGateway {
        use_subdomains: true,
        inline_dnslink: true,
        deserialized_responses: allows_deserialized,
        ..PublicGateway::default()
    };
    let configured = [
        ("example.com".to_owned(), Some(gateway(true))),
        (
            "trustless.example".to_owned(),
            Some(PublicGateway {
                use_subdomains: false,
                ..gateway(false)
            }),
        ),
        ("*.wild.example".to_owned(), Some(gateway(true))),
        (
            "files.example".to_owned(),
            Some(PublicGateway {
                paths: vec!["/ipfs/".into()],
                no_dnslink: true,
                ..gateway(true)
            }),
        ),
    ];
    let config = Embedded {
        public_gateways: configured.into(),
        ..Embedded::default()
    };
    Hosts::new(config.known_gateways(), true)
}

async fn route(host: &str, target: &str, headers: &[(&str, &str)]) -> Result<Route, GatewayError> {
    let links = ["docs.my-site.example", "example.com"]
        .map(|domain| (domain.to_owned(), format!("/ipfs/{CID}")));
    let links = DnsLinks::new(&links.into());
    let mut request = http::Request::get(target).header(HOST, host);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let (head, ()) = request.body(()).unwrap().into_parts();
    let path = percent_encoding::percent_decode_str(head.uri.path())
        .decode_utf8()
        .unwrap()
        .into_owned();
    hosts().route(&links, &head, &path).await
}

async fn location(host: &str, target: &str, headers: &[(&str, &str)]) -> String {
    match route(host, target, headers).await.unwrap() {
        Route::Content { path, .. } => path,
        Route::Moved(location) => location,
        Route::Missing => "missing".into(),
    }
}

#[tokio::test]
async fn path_requests_redirect_to_subdomains() {
    let cid = format!("/ipfs/{CID}/");
    let file = format!("/ipfs/{CID_V0}/a%20b+c?x=1");
    for (host, target, expected) in [
        ("127.0.0.1:9098", &cid, cid.clone()),
        ("[::1]:9098", &cid, cid.clone()),
        (
            "localhost:9098",
            &cid,
            format!("http://{CID}.ipfs.localhost:9098/"),
        ),
        (
            "LOCALHOST",
            &file,
            format!("http://{CID}.ipfs.LOCALHOST/a%20b+c?x=1"),
        ),
        (
            "example.com",
            &format!("/ipns/{PEER}"),
            format!("http://{KEY}.ipns.example.com/"),
        ),
        (
            "a.wild.example",
            &cid,
            format!("http://{CID}.ipfs.a.wild.example/"),
        ),
        ("wild.example", &cid, cid.clone()),
        ("trustless.example", &cid, cid.clone()),
        // An invalid CID is not redirected; the path parser rejects it later.
        (
            "example.com",
            &"/ipfs/QmInvalid".to_owned(),
            "/ipfs/QmInvalid".into(),
        ),
    ] {
        assert_eq!(
            location(host, target, &[]).await,
            expected,
            "{host}{target}"
        );
    }
    let behind_proxy = [
        ("x-forwarded-host", "example.com"),
        ("x-forwarded-proto", "https"),
    ];
    assert_eq!(
        location("10.0.0.1", &cid, &behind_proxy).await,
        format!("https://{CID}.ipfs.example.com/")
    );
    let absolute = format!("http://{CID}.ipfs.localhost/ipfs/a.txt");
    assert_eq!(
        location("ignored.example", &absolute, &[]).await,
        format!("/ipfs/{CID}/ipfs/a.txt")
    );
}

#[tokio::test]
async fn subdomains_map_to_content_paths() {
    let found = route(&format!("{CID}.ipfs.localhost:9098"), "/a/b", &[])
        .await
        .unwrap();
    let origin = Origin::Subdomain("localhost:9098".into());
    assert_eq!(
        found,
        Route::Content {
            path: format!("/ipfs/{CID}/a/b"),
            origin,
            allows_deserialized: true
        }
    );
    let other_codec = multibase::encode(Base::Base36Lower, {
        let key = parse_cid(KEY).unwrap();
        Cid::new_v1(0x70, *key.hash()).to_bytes()
    });
    for (host, expected) in [
        (format!("{KEY}.ipns.example.com"), format!("/ipns/{KEY}/x")),
        (
            format!("{other_codec}.ipns.example.com"),
            format!("http://{KEY}.ipns.example.com/x"),
        ),
        (
            "docs-my--site-example.ipns.example.com".into(),
            "/ipns/docs.my-site.example/x".into(),
        ),
        (
            "docs.my-site.example.ipns.example.com".into(),
            "/ipns/docs.my-site.example/x".into(),
        ),
        (format!("{KEY}.ipns.files.example"), "missing".into()),
        (format!("{CID}.ipfs.trustless.example"), "missing".into()),
    ] {
        assert_eq!(location(&host, "/x", &[]).await, expected, "{host}");
    }
    let long = "bafkrgqe3ohjcjplc6n4f3fwunlj6upltggn7xqujbsvnvyw764srszz4u4rshq6ztos4chl4plgg4ffyyxnayrtdi5oc4xb2332g645433aeg";
    for host in [format!("{long}.ipfs.example.com"), "example.com".into()] {
        let refused = route(&host, &format!("/ipfs/{long}"), &[])
            .await
            .unwrap_err();
        assert_eq!(refused.status, http::StatusCode::BAD_REQUEST, "{host}");
        assert!(
            refused
                .message
                .starts_with("CID incompatible with DNS label length limit of 63")
        );
    }
}

#[tokio::test]
async fn dnslink_hosts_are_websites_unless_disabled() {
    let found = route("docs.my-site.example:80", "/a", &[]).await.unwrap();
    let origin = Origin::Website("docs.my-site.example:80".into());
    assert_eq!(
        found,
        Route::Content {
            path: "/ipns/docs.my-site.example/a".into(),
            origin,
            allows_deserialized: true
        }
    );
    assert_eq!(
        location("example.com", "/about", &[]).await,
        "/ipns/example.com/about"
    );
    assert_eq!(location("files.example", "/about", &[]).await, "missing");
    assert_eq!(location("localhost", "/about", &[]).await, "missing");
    let domain = "/ipns/docs.my-site.example/a";
    assert_eq!(
        location("example.com", domain, &[]).await,
        "http://docs-my--site-example.ipns.example.com/a"
    );
    assert_eq!(
        location("localhost", domain, &[]).await,
        "http://docs.my-site.example.ipns.localhost/a"
    );
    let secured = location("localhost", domain, &[("x-forwarded-proto", "https")]).await;
    assert_eq!(secured, "https://docs-my--site-example.ipns.localhost/a");
}

#[test]
fn inlined_domains_round_trip() {
    for domain in ["en.wikipedia-on-ipfs.org", "a-.b", "a--b.c"] {
        assert_eq!(uninline_domain(&inline_domain(domain).unwrap()), domain);
    }
    assert!(inline_domain(&"a.".repeat(40)).is_err());
}

#[tokio::test]
async fn parent_segments_stay_within_a_website_a_subdomain_and_the_configured_paths() {
    let site = "docs.my-site.example";
    let subdomain = format!("{CID}.ipfs.localhost");
    for (host, target, expected) in [
        (site, "/..%2f..%2fipfs/x", format!("/ipns/{site}/ipfs/x")),
        (site, "/a/%2e%2e/../b/", format!("/ipns/{site}/b/")),
        (site, "/..", format!("/ipns/{site}/")),
        (&subdomain, "/..%2fx", format!("/ipfs/{CID}/x")),
        ("files.example", "/ipfs/..%2fipns/x", "missing".to_owned()),
    ] {
        assert_eq!(
            location(host, target, &[]).await,
            expected,
            "{host}{target}"
        );
    }
}
