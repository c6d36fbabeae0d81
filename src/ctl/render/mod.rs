//! Renders output items for display. Both ctl and the shell use these modules.

pub(crate) mod colour;
pub(crate) mod columns;
pub(crate) mod csv;
pub(crate) mod table;
pub(crate) mod view;
