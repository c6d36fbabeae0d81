//! Tests of the three HTTP APIs with hostile input: malformed requests, request smuggling, slow
//! clients, truncated connections and many idle connections. Other clients must still be served,
//! memory must stay bounded, and no partial operation may take effect.

mod disconnects;
mod malformed;
mod many_connections;
mod slow;
mod smuggling;
mod support;
