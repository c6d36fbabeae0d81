//! The `observations.metrics` and `observations.tracing` sections.

use cluster_types::Multiaddr;
use cluster_types::go::time::Duration;

use super::Error;
use super::declare::{Addrs, NonEmptyNamed, Plain, section};
use super::section::{Component, default_addr, require_valid};

section! {
    /// Configuration of the Prometheus endpoint.
    Metrics, MetricsTable = "observations.jsonMetricsConfig" {
        /// Whether Prometheus metrics are served. Default false.
        pub enable_stats: bool = false => "EnableStats" Plain;
        /// Listen address of the Prometheus endpoint. Default `/ip4/127.0.0.1/tcp/8888`. Required
        /// if the section is present.
        pub prometheus_endpoint: Multiaddr = default_addr("/ip4/127.0.0.1/tcp/8888")
            => "PrometheusEndpoint" Addrs("loadMetricsOptions: PrometheusEndpoint multiaddr");
        /// Reporting interval of Go peers. It has no effect here: metrics are read on each scrape.
        /// Default 30 s.
        pub reporting_interval: Duration = Duration::from_secs(30)
            => "ReportingInterval" NonEmptyNamed("metrics.metrics.reporting_interval");
    }
}

section! {
    /// Configuration of distributed tracing.
    Tracing, TracingTable = "observations.jsonTracingConfig" {
        /// Whether tracing is enabled. Default false.
        pub enable_tracing: bool = false => "EnableTracing" Plain;
        /// Address of the Jaeger agent. Default `/ip4/0.0.0.0/udp/6831`. Required if the section is
        /// present.
        pub jaeger_agent_endpoint: Multiaddr = default_addr("/ip4/0.0.0.0/udp/6831")
            => "JaegerAgentEndpoint" Addrs("loadTracingOptions: JaegerAgentEndpoint multiaddr");
        /// Probability that a trace is sampled. Default 0.3.
        pub sampling_prob: f64 = 0.3 => "SamplingProb" Plain;
        /// Service name under which traces are reported. Default `cluster-daemon`.
        pub service_name: String = "cluster-daemon".to_owned() => "ServiceName" Plain;
    }
}

impl Component for Metrics {
    fn key(&self) -> &'static str {
        "metrics"
    }

    fn validate(&self) -> Result<(), Error> {
        let valid = !self.enable_stats || self.reporting_interval >= Duration::ZERO;
        require_valid(valid, "metrics.reporting_interval")
    }
}

impl Component for Tracing {
    fn key(&self) -> &'static str {
        "tracing"
    }

    fn validate(&self) -> Result<(), Error> {
        require_valid(
            !self.enable_tracing || self.sampling_prob >= 0.0,
            "tracing.sampling_prob",
        )
    }
}
