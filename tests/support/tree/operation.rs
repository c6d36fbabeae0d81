//! What a history can do.

/// One request, or one event. A path starts with the name of a folder.
#[derive(Debug, Clone)]
pub enum Operation {
    /// Stores each of the contents at one path, with simultaneous requests.
    Put {
        path: String,
        contents: Vec<String>,
    },
    /// Creates a folder or a directory.
    Mkdir(String),
    /// Gives a file or directory the path `to`, which may be in another folder.
    Move {
        from: String,
        to: String,
        may_replace: bool,
    },
    /// Tries to move two files of one name into one directory, with one command.
    MoveNamesakes {
        sources: [String; 2],
        directory: String,
    },
    Copy {
        from: String,
        to: String,
    },
    /// Moves a file, a directory or a folder to the trash, or deletes a path for good.
    Remove {
        path: String,
        is_recursive: bool,
        is_for_good: bool,
    },
    RenameFolder {
        from: String,
        to: String,
    },
    /// Restores an item of the trash. Its path is only for the reader of a report.
    Restore {
        id: String,
        path: String,
    },
    /// Deletes an item of the trash for good.
    Delete {
        id: String,
        path: String,
    },
    Rollback {
        folder: String,
        version: u64,
    },
    /// Deletes all versions of a folder but the latest.
    DropOlder(String),
    /// Creates a link to a file, which outlasts the history.
    Share {
        path: String,
        is_latest: bool,
    },
    /// Collects garbage without emptying the trash.
    Collect,
    Pass {
        hours: u64,
    },
    Restart,
    /// Replaces the cluster by a new one that has only its pins and their blocks.
    RestoreArchive,
}

/// A way to choose an [`Operation`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Put,
    PutTogether,
    /// A put that spells its name as a Mac does.
    PutDecomposed,
    Mkdir,
    /// Creates a folder whose name cannot be its ID.
    MkdirWithFreeName,
    Move,
    MoveBetweenFolders,
    MoveNamesakes,
    Copy,
    Remove,
    RemoveForGood,
    RenameFolder,
    RemoveFolder,
    Restore,
    Delete,
    Rollback,
    DropOlder,
    Share,
    Collect,
    Pass,
    Restart,
    RestoreArchive,
}

impl Kind {
    /// The kinds that need only requests.
    pub const REQUESTS: [Self; 19] = [
        Self::Put,
        Self::PutTogether,
        Self::PutDecomposed,
        Self::Mkdir,
        Self::MkdirWithFreeName,
        Self::Move,
        Self::MoveBetweenFolders,
        Self::MoveNamesakes,
        Self::Copy,
        Self::Remove,
        Self::RemoveForGood,
        Self::RenameFolder,
        Self::RemoveFolder,
        Self::Restore,
        Self::Delete,
        Self::Rollback,
        Self::DropOlder,
        Self::Share,
        Self::Collect,
    ];

    /// The kinds that need control over the machines.
    pub const EVENTS: [Self; 3] = [Self::Pass, Self::Restart, Self::RestoreArchive];

    /// Returns how often the kind is chosen, compared with the others.
    pub(super) const fn weight(self) -> usize {
        match self {
            Self::Put => 10,
            Self::Move | Self::Remove | Self::Restore => 4,
            Self::Share | Self::Pass => 3,
            Self::MoveBetweenFolders | Self::RemoveForGood | Self::Delete | Self::Copy => 2,
            Self::RestoreArchive => 0,
            _ => 1,
        }
    }
}
