//! Divides the rows of a table or a plain list into pages. A page begins at a repeated header, or
//! at a title or a comment that describes the list.

use std::collections::VecDeque;
use std::hash::Hash;

use super::super::field::Field;
use super::super::pages::Pages;
use super::super::sign;
use super::is_comment;

pub(super) struct Pager {
    pages: Pages,
    /// What the titles and comments after the last row say, with the numbers of their lines.
    remarks: VecDeque<(usize, Field)>,
    /// Whether the remarks stand above their pages, and not below them.
    are_remarks_above: Option<bool>,
    follows_header: bool,
}

impl Pager {
    /// The first `n_titles` lines of `text` are above its header.
    pub(super) fn new(text: &str, n_titles: usize) -> Self {
        let mut pages = Pages::default();
        let mut remarks = VecDeque::new();
        for (number, line) in (1..).zip(text.lines()) {
            if sign::ends_in_error_page(line) {
                pages.fail(format!("line {number} ends in an error page"));
            }
            if number <= n_titles || is_comment(line) {
                remarks.extend(
                    sign::in_remark(line)
                        .into_iter()
                        .map(|field| (number, field)),
                );
            }
        }

        // S3 lists a bucket as XML.
        let last_flag = text.rsplit_once("<IsTruncated>");
        if last_flag.is_some_and(|(_, rest)| rest.starts_with("true")) {
            pages.fail("IsTruncated is true on the last page".to_owned());
        }

        Self {
            pages,
            remarks,
            are_remarks_above: None,
            follows_header: false,
        }
    }

    pub(super) fn add_header(&mut self) {
        self.follows_header = true;
    }

    /// Adds the row that begins in the line `number`.
    pub(super) fn add_row(&mut self, number: usize, cells: &[Field], whole: &impl Hash) {
        let remarks = self.take_remarks_before(number);
        let are_above = *self.are_remarks_above.get_or_insert(!remarks.is_empty());
        let begins_page = std::mem::take(&mut self.follows_header) || !remarks.is_empty();

        if begins_page && are_above {
            self.pages.begin(remarks);
        } else if begins_page {
            self.pages.describe(remarks);
            self.pages.begin(Vec::new());
        }
        self.pages.add_row(cells, whole);
    }

    pub(super) fn into_pages(mut self) -> Pages {
        let remarks = self.take_remarks_before(usize::MAX);
        self.pages.describe(remarks);
        self.pages
    }

    fn take_remarks_before(&mut self, number: usize) -> Vec<Field> {
        let n_before = self.remarks.partition_point(|(own, _)| *own < number);
        self.remarks
            .drain(..n_before)
            .map(|(_, field)| field)
            .collect()
    }
}
