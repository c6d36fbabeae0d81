//! Finds matches that the author of a condition may not have meant, by evaluating it again with
//! other readings of `name`.

use cluster_types::{PinMode, PinType};

use super::{Field, Filter, NameOf, Op, Subject, Value, evaluate};
use crate::shell::removal;

impl Filter {
    /// Returns why a pin that has matched must not be removed.
    pub(super) fn ambiguity_of(&self, subject: &Subject<'_>) -> Option<String> {
        let cid = subject.cid;
        let matches = |name_of: NameOf<'_>| evaluate(&self.node, subject, name_of);

        if self.has_empty_pattern() {
            return Some(removal::EMPTY_SEARCH.into());
        }
        if !matches(NameOf::PinAndFile) {
            return Some(format!(
                "the condition selects {cid} by the name of its pin, but excludes the name of its \
                 file, so nothing was removed. Add \"and cid!={cid}\" to keep it, or remove it by \
                 its CID"
            ));
        }
        if !matches(NameOf::Wildcards) {
            return Some(format!(
                "the condition selects {cid} only because * is no wildcard after = and !=, so \
                 nothing was removed. Use a regular expression, as in name!~'\\.sql$'"
            ));
        }

        let pin = subject.pin?;
        if pin.pin_type == PinType::Meta
            && pin.options.mode == PinMode::Direct
            && self.uses(&|field| *field == Field::Mode)
        {
            return Some(format!(
                "{cid} is listed as direct, but is a whole sharded file, so nothing was removed. \
                 Add \"and type=pin\" to keep such files"
            ));
        }

        removal::check_shared(pin, subject.file?, |name| matches(NameOf::Only(name))).err()
    }

    fn has_empty_pattern(&self) -> bool {
        self.any(&mut |comparison| match &comparison.value {
            Value::Pattern(pattern) => comparison.op == Op::Matches && pattern.as_str().is_empty(),
            _ => false,
        })
    }
}

impl Value {
    /// Returns whether `name` would match if `*` in a text were a wildcard.
    pub(super) fn matches_as_glob(&self, name: &str) -> bool {
        let Self::Text(text) = self else { return false };
        text.contains('*') && glob::Pattern::new(text).is_ok_and(|glob| glob.matches(name))
    }
}
