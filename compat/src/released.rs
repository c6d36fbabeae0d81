//! Deprecated aliases for names that earlier releases exported.

/// Deprecated alias of [`DaemonRequest`](crate::testing::golden::DaemonRequest).
#[cfg(feature = "testing")]
#[deprecated(note = "use `DaemonRequest`")]
pub type Asked = crate::testing::golden::DaemonRequest;
