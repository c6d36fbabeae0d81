//! Checks that the OpenAPI documents at `/openapi.json` are consistent and match the route tables
//! and query parsers.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use cluster_compat::config::HttpApi;
use cluster_compat::http::openapi;
use cluster_compat::pinsvc::PinSvc;
use cluster_compat::rest::Rest;
use cluster_compat::testing::golden::Step;
use cluster_compat::testing::served::Served;
use cluster_compat::types::{AddParams, PinOptions};
use serde_json::Value;

const METHODS: [&str; 6] = ["get", "head", "post", "put", "patch", "delete"];

fn rest() -> Value {
    serde_json::from_slice(&openapi::REST.json()).unwrap()
}

fn pinsvc() -> Value {
    serde_json::from_slice(&openapi::PINSVC.json()).unwrap()
}

/// Returns the method and path of every operation in an OpenAPI document.
fn operations(document: &Value) -> BTreeSet<(String, String)> {
    let paths = document["paths"].as_object().unwrap();
    let operations = paths.iter().flat_map(|(path, item)| {
        let methods = METHODS.iter().filter(|method| item.get(**method).is_some());
        methods
            .map(|method| (method.to_uppercase(), path.clone()))
            .collect::<Vec<_>>()
    });
    operations.collect()
}

/// Converts a route pattern to an OpenAPI path by removing the constraints on its parameters.
fn as_path(pattern: &str) -> String {
    let segments = pattern
        .split('/')
        .map(|segment| match segment.split_once(':') {
            Some((name, _)) => format!("{name}}}"),
            None => segment.to_owned(),
        });
    segments.collect::<Vec<_>>().join("/")
}

fn routes(table: impl Iterator<Item = (&'static str, &'static str)>) -> BTreeSet<(String, String)> {
    table
        .map(|(method, pattern)| (method.to_owned(), as_path(pattern)))
        .collect()
}

/// Returns the target of a `$ref`, or the value itself if it is not a reference.
fn resolved<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    match value["$ref"].as_str() {
        Some(path) => document
            .pointer(&path[1..])
            .unwrap_or_else(|| panic!("{path} does not resolve")),
        None => value,
    }
}

/// Returns the names of an operation's parameters in one location, such as `path` or `query`.
fn parameters(document: &Value, method: &str, path: &str, location: &str) -> BTreeSet<String> {
    let item = &document["paths"][path];
    let lists = [&item["parameters"], &item[method]["parameters"]];
    let all = lists.iter().filter_map(|list| list.as_array()).flatten();
    let all = all
        .map(|parameter| resolved(document, parameter))
        .filter(|parameter| parameter["in"] == location);
    all.map(|parameter| parameter["name"].as_str().unwrap().to_owned())
        .collect()
}

fn check_references(document: &Value, value: &Value) {
    if value.get("$ref").is_some() {
        resolved(document, value);
    }
    match value {
        Value::Array(items) => items
            .iter()
            .for_each(|item| check_references(document, item)),
        Value::Object(map) => map
            .values()
            .for_each(|item| check_references(document, item)),
        _ => {}
    }
}

/// Returns the string literals that follow each occurrence of `text` in the non-test code of a
/// source file.
fn literals_after(file: &str, text: &str) -> BTreeSet<String> {
    let source = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).unwrap();
    let source = source.split("#[cfg(test)]").next().unwrap();
    let names = source
        .split(text)
        .skip(1)
        .filter_map(|rest| rest.split('"').next());
    names.map(str::to_owned).collect()
}

#[test]
fn every_route_has_an_operation_and_every_operation_a_route() {
    assert_eq!(operations(&rest()), routes(Rest::routes()));
    assert_eq!(operations(&pinsvc()), routes(PinSvc::routes()));
}

#[test]
fn references_resolve_and_operations_are_complete() {
    for document in [rest(), pinsvc()] {
        check_references(&document, &document);
        let mut ids = BTreeSet::new();
        for (method, path) in operations(&document) {
            let method = method.to_lowercase();
            let operation = &document["paths"][&path][&method];
            let what = format!("{method} {path}");
            assert!(
                ids.insert(operation["operationId"].as_str().unwrap().to_owned()),
                "{what}"
            );
            let has_body = method == "post"
                && ["/add", "/peers", "/pins/{requestID}"].contains(&path.as_str());
            assert!(
                !has_body || operation["requestBody"]["content"].is_object(),
                "{what}"
            );
            for (status, response) in operation["responses"].as_object().unwrap() {
                let response = resolved(&document, response);
                let is_empty = response["content"].is_null();
                assert_eq!(
                    is_empty,
                    matches!(status.as_str(), "204" | "304")
                        || (path.contains("requestID") && status == "202" && method == "delete"),
                    "{what} {status}"
                );
                assert!(
                    is_empty || response["content"]["application/json"]["schema"].is_object(),
                    "{what}"
                );
            }
            let in_path: BTreeSet<String> = path
                .split('{')
                .skip(1)
                .map(|rest| rest.split('}').next().unwrap().to_owned())
                .collect();
            assert_eq!(
                parameters(&document, &method, &path, "path"),
                in_path,
                "{what}"
            );
        }
    }
}

#[test]
fn parsed_parameters_are_documented() {
    let document = rest();
    let mut options: BTreeSet<String> = literals_after("types/model/options.rs", "query.get(\"");
    options.extend(literals_after("types/model/options.rs", "factor(\""));
    options.insert("meta".into());
    for (method, path) in [("post", "/pins/{hash}"), ("post", "/pins/{keyType}/{path}")] {
        assert_eq!(
            parameters(&document, method, path, "query"),
            options,
            "{method} {path}"
        );
    }
    // Every parameter that the REST client sends must be documented too.
    let written = PinOptions::default().to_query().encode();
    let written: BTreeSet<String> = written
        .split('&')
        .filter_map(|pair| pair.split('=').next())
        .map(str::to_owned)
        .collect();
    assert!(written.is_subset(&options), "{written:?}");

    let mut uploads = options.clone();
    uploads.extend(literals_after("types/model/add.rs", "query.get(\""));
    uploads.extend(literals_after("types/model/add.rs", "parse_bool(query, \""));
    uploads.extend(["chunker", "hash", "existing"].map(str::to_owned));
    uploads.extend(cluster_compat::rpc::add::REST_OPTIONS.map(str::to_owned));
    assert_eq!(parameters(&document, "post", "/add", "query"), uploads);
    let written = AddParams::default().to_query().encode();
    let written: BTreeSet<String> = written
        .split('&')
        .filter_map(|pair| pair.split('=').next())
        .map(str::to_owned)
        .collect();
    assert!(written.is_subset(&uploads), "{written:?}");

    let mut elsewhere: BTreeSet<String> = BTreeSet::new();
    for (method, path) in operations(&document) {
        elsewhere.extend(parameters(
            &document,
            &method.to_lowercase(),
            &path,
            "query",
        ));
    }
    let read = [
        "lib",
        "status",
        "allocations",
        "health",
        "peers",
        "moves",
        "events",
        "removed",
    ];
    let read = read
        .iter()
        .flat_map(|file| literals_after(&format!("rest/{file}.rs"), "query.get(\""));
    for name in read {
        assert!(
            elsewhere.contains(&name),
            "{name} is parsed but not documented"
        );
    }

    let document = pinsvc();
    let mut read = literals_after("src/pinsvc/types.rs", "query.get(\"");
    read.extend(literals_after("src/pinsvc/types.rs", "time(\""));
    assert_eq!(parameters(&document, "get", "/pins", "query"), read);
}

#[tokio::test]
async fn both_apis_serve_their_document() {
    let rest = Served::rest(&HttpApi::rest()).await;
    let pinsvc = Served::pinsvc(&HttpApi::pinsvc()).await;
    for (server, document) in [
        (rest, openapi::REST.json()),
        (pinsvc, openapi::PINSVC.json()),
    ] {
        let response = server
            .exchange(&Step::request("GET", "/openapi.json"))
            .await;
        assert_eq!(
            (response.status, response.body.bytes()),
            (200, document.to_vec())
        );
    }
}
