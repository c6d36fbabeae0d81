//! The methods that the REST API and the pinning service have in common.

/// Implements them for a type that wraps a `Server`. `$permissions` lists the routes of the API.
macro_rules! server_methods {
    ($name:ident, $permissions:expr) => {
        impl $name {
            /// Returns the method and path pattern of every route.
            pub fn routes() -> impl Iterator<Item = (&'static str, &'static str)> {
                Self::permissions().map(|(method, pattern, _)| (method, pattern))
            }

            /// Returns the method, path pattern and required permission of every route.
            pub fn permissions()
            -> impl Iterator<Item = (&'static str, &'static str, $crate::access::Permission)> {
                $permissions()
            }

            /// Wraps the API's handler in the middleware `layer`.
            #[must_use]
            pub fn layered(self, layer: $crate::http::conn::Layer) -> Self {
                Self(self.0.layered(layer))
            }

            /// Returns the underlying server, for example to serve connections that do not come
            /// from a listener.
            pub fn server(&self) -> &$crate::http::server::Server {
                &self.0
            }

            /// Serves all `listeners` until `stop` is cancelled, then shuts down the open
            /// connections.
            pub async fn serve(
                self,
                listeners: Vec<$crate::http::listen::Listener>,
                stop: tokio_util::sync::CancellationToken,
            ) {
                self.0.serve(listeners, stop).await;
            }
        }
    };
}
pub(crate) use server_methods;
