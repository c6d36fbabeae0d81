//! Seeded histories of the tree of files. Each applies random operations to a [`Driver`] and to a
//! model of a few maps, and compares what a user can see.
//!
//! The operations choose from few names and few contents, so names are reused and bytes are equal
//! all the time. `TREE_WITHOUT=Rollback,Share` leaves out some [kinds](Kind) of them.

mod generator;
mod model;
mod operation;
mod oracle;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use cluster_compat::testing::chance::Chance;

use self::generator::Generator;
use self::model::Model;
pub use self::operation::{Kind, Operation};
use self::oracle::Oracle;

/// The paths below a folder, each with the content of its file, or `None` for a directory.
pub type Listing = BTreeMap<String, Option<String>>;

/// A row of `versions`.
#[derive(Debug)]
pub struct PathRow {
    pub content: String,
    pub is_current: bool,
}

/// A row of the trash.
#[derive(Debug)]
pub struct TrashRow {
    pub id: String,
    /// The kind, as JSON names it.
    pub kind: String,
    pub path: String,
}

/// A cluster, as a user reaches it. An error is the text that the user gets.
#[allow(async_fn_in_trait, reason = "a history runs on one thread")]
pub trait Driver {
    /// Applies an operation. Returns the path of a restored item, a new link, or any other text.
    async fn apply(&mut self, operation: &Operation) -> Result<String, String>;

    /// Gives the cluster some time for what it does in the background.
    async fn wait(&mut self);

    /// Returns the name of each folder, with the number of its latest version.
    async fn folders(&mut self) -> Result<BTreeMap<String, u64>, String>;

    /// Reads all files of a folder, by default of its latest version.
    async fn list(&mut self, folder: &str, version: Option<u64>) -> Result<Listing, String>;

    /// Reads the versions of a path, the latest first.
    async fn versions(&mut self, path: &str) -> Result<Vec<PathRow>, String>;

    /// Lists the trash, the latest first.
    async fn trash(&mut self) -> Result<Vec<TrashRow>, String>;

    /// Returns what a link shows, unless it has ended.
    async fn open(&mut self, link: &str) -> Option<String>;

    /// Returns whether some daemon has the bytes of a file.
    async fn is_stored(&mut self, content: &str) -> bool;
}

/// What one history does.
pub struct Plan<'a> {
    pub seed: u64,
    pub n_operations: usize,
    /// The kinds that the driver supports. Each seed uses most of them.
    pub kinds: &'a [Kind],
}

/// Runs a history on an empty cluster. An error has the first difference, and then the operations.
pub async fn run(driver: &mut impl Driver, plan: &Plan<'_>) -> Result<(), String> {
    let mut operations = Vec::new();
    let Err(mut report) = run_operations(driver, plan, &mut operations).await else {
        return Ok(());
    };

    write!(report, "\nThe operations of seed {}:", plan.seed).unwrap();
    for (number, operation) in operations.iter().enumerate() {
        write!(report, "\n{number:4} {operation:?}").unwrap();
    }
    Err(report)
}

async fn run_operations(
    driver: &mut impl Driver,
    plan: &Plan<'_>,
    operations: &mut Vec<Operation>,
) -> Result<(), String> {
    let mut generator = Generator::new(plan);
    let mut oracle = Oracle {
        driver,
        model: Model::default(),
        chance: Chance::new(!plan.seed),
    };

    for _ in 0..plan.n_operations {
        let operation = generator.next_operation(&oracle.model);
        operations.push(operation.clone());
        oracle.step(operation).await?;
    }
    oracle.compare_all().await?;

    if generator.ends_with_an_archive() {
        operations.push(Operation::RestoreArchive);
        oracle.step(Operation::RestoreArchive).await?;
    }
    Ok(())
}
