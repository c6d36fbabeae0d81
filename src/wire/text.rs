//! Bounds the error messages that peers report to each other.

/// Returns at most `max_chars` characters of a message. A longer one loses words from its middle,
/// because its start names the operation, and its end has the cause or the remedy.
pub fn shorten(message: &str, max_chars: usize) -> String {
    const GAP: &str = " … ";

    if message.chars().nth(max_chars).is_none() {
        return message.to_owned();
    }

    let n_kept = max_chars.saturating_sub(GAP.chars().count()) / 2;
    let head_bytes: usize = message.chars().take(n_kept).map(char::len_utf8).sum();
    let tail_bytes: usize = message.chars().rev().take(n_kept).map(char::len_utf8).sum();
    let head = &message[..head_bytes];
    let tail = &message[message.len() - tail_bytes..];

    let head = head.rsplit_once(' ').map_or(head, |(words, _)| words);
    let tail = tail.split_once(' ').map_or(tail, |(_, words)| words);
    [head, GAP, tail].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_message_keeps_whole_words_of_its_start_and_its_end() {
        let message = format!("pinning {}refused", "größer als ".repeat(10));
        for max_chars in 20..150 {
            let short = shorten(&message, max_chars);
            let words = ["pinning", "größer", "als", "…", "refused"];

            assert!(short.chars().count() <= max_chars, "{short}");
            assert!(short.starts_with("pinning") && short.ends_with("refused"));
            assert!(
                short.split(' ').all(|word| words.contains(&word)),
                "{short}"
            );
            assert_eq!(short == message, message.chars().count() <= max_chars);
        }
        assert_eq!(shorten(&"ä".repeat(50), 7), "ää … ää");
    }
}
