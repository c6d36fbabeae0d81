//! `config get`: prints a setting, a section or the whole configuration.

use cluster_compat::config::{Config, Env};
use serde_json::Value;

use super::keys::{Target, below, is_turned_off};
use super::{Context, HIDDEN, override_note, require_peer, values};
use crate::cli::exit::{Failure, failed, print, print_error};
use crate::cli::table::Run;

const OPERATION: &str = "reading the configuration";

/// The value at a key, and what the user should know about it.
#[derive(Default)]
pub(super) struct Selection {
    pub(super) value: Value,
    pub(super) notes: Vec<String>,
}

pub(in crate::cli::service) async fn get(context: &Context, run: &Run) -> Result<(), Failure> {
    require_peer(context).map_err(failed(OPERATION))?;
    let config = Config::load(&context.service_json(), &context.env).await;
    let config = config.map_err(failed(OPERATION))?;

    let key = run.args.first().map(|key| key.to_string_lossy());
    let Selection { value, notes } =
        select(config, key.as_deref(), &context.env).map_err(failed(OPERATION))?;

    if run.flags.bool("json") {
        print(&format!("{value:#}\n"));
    } else {
        print(&format!("{}\n", values::display(&value)));
    }
    for note in notes {
        print_error(&format!("{note}\n"));
    }
    Ok(())
}

/// Returns the setting or section at `key`. Secrets inside a section are hidden.
pub(super) fn select(
    mut config: Config,
    key: Option<&str>,
    env: &Env,
) -> Result<Selection, String> {
    let mut selection = Selection::default();
    let source = config.source.take();
    if key == Some("source") {
        selection.value = source.unwrap_or_default().into();
        return Ok(selection);
    }

    let file: Value = serde_json::from_str(&config.to_json()).map_err(|cause| cause.to_string())?;
    let settings = config.settings();
    for setting in &settings {
        let path = setting.key();
        let Some(rest) = key.map_or(Some(path.as_str()), |key| below(key, &path)) else {
            continue;
        };
        // A section that is turned off is shown only on request.
        let is_requested = rest.len() <= setting.name.len();
        if !is_requested && is_turned_off(&file, &setting.section) {
            continue;
        }

        let slot = rest
            .split('.')
            .fold(&mut selection.value, |value, name| &mut value[name]);
        *slot = if setting.is_secret && !values::is_empty(&setting.value) {
            HIDDEN.into()
        } else {
            values::without_passwords(&setting.value)
        };
        selection.notes.extend(override_note(setting, env));
    }

    let Some(key) = key else {
        return Ok(selection);
    };
    if selection.value.is_null() {
        let target = Target::find(&settings, key)?;
        let value = target.value().ok_or_else(|| format!("{key} is not set"))?;
        selection.value = value.clone();
        selection.notes.extend(override_note(target.setting, env));
    }

    let section = key
        .split('.')
        .take(2)
        .collect::<Vec<_>>()
        .join(".")
        .to_ascii_lowercase();
    if is_turned_off(&file, &section) {
        selection.notes.push(format!(
            "The configuration has no section {section}, so that component is turned off."
        ));
    }
    Ok(selection)
}
