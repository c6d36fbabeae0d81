//! Scripted situations, each with the result that an operator expects.

mod claims;
mod coordinators;
mod drains;
mod evidence;
mod first_sync;
mod handover;
mod moves;
mod repair;
mod scale;
mod undo;
