//! Names the parts of the configuration that a restore from an archive does not bring back, and the
//! hosts that the web UI links to.

use cluster_compat::api::PublicHosts;
use cluster_compat::config::Config;
use cluster_compat::types::ClusterSettings;

/// Returns the settings of a peer, without any secret.
pub(super) fn of(config: &Config) -> ClusterSettings {
    let node = &config.embedded;
    let proxy = &config.ipfsproxy;
    let mut settings = ClusterSettings::default();

    let gateways = node
        .public_gateways
        .iter()
        .filter(|(_, gateway)| gateway.is_some())
        .map(|(host, _)| host);
    settings.host_names = config
        .names
        .hosts
        .keys()
        .chain(node.dnslinks.keys())
        .chain(gateways)
        .cloned()
        .collect();

    settings.ipns_keys = config
        .names
        .ipns_keys
        .iter()
        .map(|(name, key)| format!("{key} for the name {name}"))
        .collect();

    let mut add = |section: &str, key: &str, values: &mut dyn Iterator<Item = &String>| {
        settings
            .access_rules
            .extend(values.map(|value| format!("{section}.{key} {value}")));
    };
    for (section, api) in [
        ("restapi", &config.restapi),
        ("pinsvcapi", &config.pinsvcapi),
    ] {
        add(
            section,
            "basic_auth_credentials",
            &mut api
                .basic_auth_credentials
                .iter()
                .flat_map(|users| users.keys()),
        );
        add(section, "allowed_hosts", &mut api.allowed_hosts.iter());
    }

    add(
        "ipfsproxy",
        "basic_auth_credentials",
        &mut proxy.basic_auth_credentials.keys(),
    );
    add(
        "ipfsproxy",
        "authorizations",
        &mut proxy.authorizations.names(),
    );
    add(
        "ipfsproxy",
        "allowed_hosts",
        &mut proxy.allowed_hosts.iter(),
    );

    add("network", "denylists", &mut config.network.denylists.iter());
    add(
        "network",
        "address_filters",
        &mut config.network.address_filters.iter(),
    );
    add(
        "network",
        "gateway_allowed_hosts",
        &mut config.network.gateway_allowed_hosts.iter(),
    );

    let switches = [
        ("local.group_only", config.local.group_only),
        ("restapi.require_token", config.restapi.require_token),
        ("pinsvcapi.require_token", config.pinsvcapi.require_token),
        ("ipfsproxy.require_token", proxy.require_token),
        (
            "network.cluster_only_gateway",
            config.network.cluster_only_gateway,
        ),
        ("embedded.no_fetch", node.no_fetch),
        ("embedded.api_token", !node.api_token.is_empty()),
    ];
    let enabled = switches.into_iter().filter(|(_, is_on)| *is_on);
    settings
        .access_rules
        .extend(enabled.map(|(key, _)| key.to_owned()));

    settings
}

/// Returns the host names under which the embedded node serves files and sites.
pub(super) fn public_hosts(config: &Config, has_gateway: bool) -> PublicHosts {
    let serving = config
        .embedded
        .public_gateways
        .iter()
        .filter(|(host, gateway)| {
            let serves_files = gateway.as_ref().is_some_and(|gateway| {
                gateway.deserialized_responses
                    && gateway
                        .paths
                        .iter()
                        .any(|path| path.trim_end_matches('/') == "/ipfs")
            });
            has_gateway && serves_files && !host.contains('*') && host.contains('.')
        });

    PublicHosts {
        public_gateways: serving.map(|(host, _)| host.clone()).collect(),
        sites: config.names.hosts.clone(),
    }
}
