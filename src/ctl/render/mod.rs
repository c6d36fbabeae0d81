//! Renders output items for display. Both ctl and the shell use these modules.

pub mod colour;
pub mod columns;
pub mod csv;
pub mod table;
pub mod view;
