//! The members of a cluster as this peer sees them, and whether it may rely on its pinset.
//!
//! | Item | Question |
//! | --- | --- |
//! | [`Membership`] | Who is a member, in which [state](MemberState), and under which name? |
//! | [`Bars`] | Which removed peers are refused? |
//! | [`FailureDetector`] | Who is offline, and since when? |
//! | [`Roster`] | Whom does a request to all members ask, and whom does it leave out? |
//! | [`LostDatabases`] | When did the cluster last lose the database of a member? |
//! | [`PinsetSync`] | May this peer rely on its pinset for a [`PinsetUse`]? |
//! | [`TrustMonitor`] | Do the other members trust this peer? |
//!
//! This crate does not decide which peers hold a pin. The crate `placement` does.

mod bars;
mod failure_detector;
mod lost_databases;
mod majority_time;
mod member_state;
mod membership;
mod pinset_sync;
mod registry;
mod reliance;
mod roster;
mod saved;
mod trust;

pub use self::bars::{Bars, BarsArgs};
pub use self::failure_detector::{FailureDetector, MassFailure, Uptime};
pub use self::lost_databases::LostDatabases;
pub use self::member_state::MemberState;
pub use self::membership::{Contacts, EventSink, Membership, MembershipArgs, Ping};
pub use self::pinset_sync::{Heads, PinsetSync};
pub use self::reliance::PinsetUse;
pub use self::roster::{ABSENT, Roster};
pub use self::saved::SavedMember;
pub use self::trust::TrustMonitor;
