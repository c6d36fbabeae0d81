//! Options of the Go implementation's storage engines. They are parsed, validated and written back,
//! but have no effect.
//!
//! Each key is declared with the suffix of its environment variable and, unless it is zero, the
//! default that Go writes to a new file. The keys are typed because environment variables can set
//! them, and because a file accepted here must also start a Go peer.
//!
//! The Go implementation replaces a zero or `false` in the file by its default. Here, the value in
//! the file is kept.

use cluster_types::go::time::Duration;

use super::Error;
use super::json::{Json, Kind, Writer};
use super::section::{Env, Key, shape_of, table};
use super::unknown::Shape;
use super::value::{Nested, Value, env_error, float_error, mismatch};

table! {
    /// Tuning options of the Badger 1 storage engine. Only Go peers use them.
    BadgerOptions = "badger.badgerOptions" {
        dir: String = "Dir",
        value_dir: String = "ValueDir",
        sync_writes: bool = "SyncWrites" => true,
        table_loading_mode: i64 = "TableLoadingMode" => 2,
        value_log_loading_mode: i64 = "ValueLogLoadingMode",
        num_versions_to_keep: i64 = "NumVersionsToKeep" => 1,
        max_table_size: i64 = "MaxTableSize" => 16_777_216,
        level_size_multiplier: i64 = "LevelSizeMultiplier" => 10,
        max_levels: i64 = "MaxLevels" => 7,
        value_threshold: i64 = "ValueThreshold" => 32,
        num_memtables: i64 = "NumMemtables" => 5,
        num_level_zero_tables: i64 = "NumLevelZeroTables" => 5,
        num_level_zero_tables_stall: i64 = "NumLevelZeroTablesStall" => 10,
        level_one_size: i64 = "LevelOneSize" => 268_435_456,
        value_log_file_size: i64 = "ValueLogFileSize" => 1_073_741_823,
        value_log_max_entries: u32 = "ValueLogMaxEntries" => 1_000_000,
        num_compactors: i64 = "NumCompactors" => 2,
        compact_l_0_on_close: bool = "CompactL0OnClose",
        read_only: bool = "ReadOnly",
        truncate: bool = "Truncate" => true,
    }
}

table! {
    /// Tuning options of the Badger 3 storage engine. Only Go peers use them.
    Badger3Options = "badger3.badgerOptions" {
        dir: String = "Dir",
        value_dir: String = "ValueDir",
        sync_writes: bool = "SyncWrites",
        num_versions_to_keep: i64 = "NumVersionsToKeep" => 1,
        read_only: bool = "ReadOnly",
        compression: u32 = "Compression",
        in_memory: bool = "InMemory",
        metrics_enabled: bool = "MetricsEnabled" => true,
        num_goroutines: i64 = "NumGoroutines" => 8,
        mem_table_size: i64 = "MemTableSize" => 67_108_864,
        base_table_size: i64 = "BaseTableSize" => 2_097_152,
        base_level_size: i64 = "BaseLevelSize" => 10_485_760,
        level_size_multiplier: i64 = "LevelSizeMultiplier" => 10,
        table_size_multiplier: i64 = "TableSizeMultiplier" => 2,
        max_levels: i64 = "MaxLevels" => 7,
        v_log_percentile: f64 = "VLogPercentile",
        value_threshold: i64 = "ValueThreshold" => 100,
        num_memtables: i64 = "NumMemtables" => 5,
        block_size: i64 = "BlockSize" => 4096,
        bloom_false_positive: f64 = "BloomFalsePositive" => 0.01,
        block_cache_size: i64 = "BlockCacheSize",
        index_cache_size: i64 = "IndexCacheSize",
        num_level_zero_tables: i64 = "NumLevelZeroTables" => 5,
        num_level_zero_tables_stall: i64 = "NumLevelZeroTablesStall" => 15,
        value_log_file_size: i64 = "ValueLogFileSize" => 1_073_741_823,
        value_log_max_entries: u32 = "ValueLogMaxEntries" => 1_000_000,
        num_compactors: i64 = "NumCompactors" => 4,
        compact_l_0_on_close: bool = "CompactL0OnClose",
        lmax_compaction: bool = "LmaxCompaction",
        zstd_compression_level: i64 = "ZSTDCompressionLevel" => 1,
        verify_value_checksum: bool = "VerifyValueChecksum",
        checksum_verification_mode: i64 = "ChecksumVerificationMode",
        detect_conflicts: bool = "DetectConflicts",
        namespace_offset: i64 = "NamespaceOffset" => -1,
    }
}

table! {
    /// Tuning options of the LevelDB storage engine. Only Go peers use them. Zero selects LevelDB's
    /// default.
    LeveldbOptions = "leveldb.levelDBOptions" {
        block_cache_capacity: i64 = "BlockCacheCapacity",
        block_cache_evict_removed: bool = "BlockCacheEvictRemoved",
        block_restart_interval: i64 = "BlockRestartInterval",
        block_size: i64 = "BlockSize",
        compaction_expand_limit_factor: i64 = "CompactionExpandLimitFactor",
        compaction_gp_overlaps_factor: i64 = "CompactionGPOverlapsFactor",
        compaction_l0_trigger: i64 = "CompactionL0Trigger",
        compaction_source_limit_factor: i64 = "CompactionSourceLimitFactor",
        compaction_table_size: i64 = "CompactionTableSize",
        compaction_table_size_multiplier: f64 = "CompactionTableSizeMultiplier",
        compaction_table_size_multiplier_per_level: Option<Vec<f64>> = "CompactionTableSizeMultiplierPerLevel",
        compaction_total_size: i64 = "CompactionTotalSize",
        compaction_total_size_multiplier: f64 = "CompactionTotalSizeMultiplier",
        compaction_total_size_multiplier_per_level: Option<Vec<f64>> = "CompactionTotalSizeMultiplierPerLevel",
        compression: u64 = "Compression",
        disable_buffer_pool: bool = "DisableBufferPool",
        disable_block_cache: bool = "DisableBlockCache",
        disable_compaction_backoff: bool = "DisableCompactionBackoff",
        disable_large_batch_transaction: bool = "DisableLargeBatchTransaction",
        iterator_sampling_rate: i64 = "IteratorSamplingRate",
        no_sync: bool = "NoSync",
        no_write_merge: bool = "NoWriteMerge",
        open_files_cache_capacity: i64 = "OpenFilesCacheCapacity",
        read_only: bool = "ReadOnly",
        strict: u64 = "Strict",
        write_buffer: i64 = "WriteBuffer",
        write_l0_pause_trigger: i64 = "WriteL0PauseTrigger",
        write_l0_slowdown_trigger: i64 = "WriteL0SlowdownTrigger",
    }
}

table! {
    /// Tuning options of the Pebble storage engine. Only Go peers use them.
    PebbleOptions = "pebble.pebbleOptions" {
        cache_size_bytes: i64 = "CacheSizeBytes" => 1_073_741_824,
        bytes_per_sync: i64 = "BytesPerSync" => 1_048_576,
        disable_wal: bool = "DisableWAL",
        flush_delay_delete_range: Nanos = "FlushDelayDeleteRange",
        flush_delay_range_key: Nanos = "FlushDelayRangeKey",
        flush_split_bytes: i64 = "FlushSplitBytes" => 4_194_304,
        format_major_version: i64 = "FormatMajorVersion" => 24,
        l0_compaction_file_threshold: i64 = "L0CompactionFileThreshold" => 750,
        l0_compaction_threshold: i64 = "L0CompactionThreshold" => 4,
        l0_stop_writes_threshold: i64 = "L0StopWritesThreshold" => 12,
        l_base_max_bytes: i64 = "LBaseMaxBytes" => 134_217_728,
        max_open_files: i64 = "MaxOpenFiles" => 1000,
        mem_table_size: u64 = "MemTableSize" => 67_108_864,
        mem_table_stop_writes_threshold: i64 = "MemTableStopWritesThreshold" => 20,
        read_only: bool = "ReadOnly",
        wal_bytes_per_sync: i64 = "WALBytesPerSync",
        levels: Vec<Nested<LevelOptions>> = "Levels" => (0..7).map(|level| Nested(LevelOptions::engine_defaults(level))).collect(),
    }
}

table! {
    /// Options of one level of Pebble's LSM tree.
    LevelOptions = "pebble.levelOptions" {
        block_restart_interval: i64 = "BlockRestartInterval",
        block_size: i64 = "BlockSize",
        block_size_threshold: i64 = "BlockSizeThreshold",
        compression: i64 = "Compression",
        filter_type: i64 = "FilterType",
        filter_policy: i64 = "FilterPolicy",
        index_block_size: i64 = "IndexBlockSize",
        target_file_size: i64 = "TargetFileSize",
    }
}

impl LevelOptions {
    /// Returns the defaults that Go writes for `level` (0 to 6). The target file size doubles with
    /// each level.
    fn engine_defaults(level: u32) -> Self {
        Self {
            block_restart_interval: 16,
            block_size: 4096,
            block_size_threshold: 90,
            compression: 1,
            filter_type: 0,
            filter_policy: 10,
            index_block_size: 4096,
            target_file_size: 4_194_304 << level,
        }
    }
}

/// A duration that is a number of nanoseconds in the file, and a Go duration string in an
/// environment variable.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Nanos(i64);

impl Value for Nanos {
    fn read(&mut self, json: &Json<'_>, table: &str, path: &str) -> Result<(), Error> {
        self.0.read(json, table, path)
    }

    fn read_env(&mut self, name: &str, key: &Key, env: &Env) -> Result<(), Error> {
        let Some(value) = env.get(name) else {
            return Ok(());
        };

        let span = Duration::parse(value)
            .map_err(|cause| env_error(name, key, value, "time.Duration", &cause.to_string()))?;
        self.0 = span.0;
        Ok(())
    }

    fn write(&mut self, out: &mut Writer, display: bool) {
        self.0.write(out, display);
    }

    fn is_empty(&self) -> bool {
        self.0 == 0
    }
}

/// Reads and writes LevelDB's lists of size multipliers, one per level. An absent list is written
/// as `null`.
impl Value for Option<Vec<f64>> {
    fn read(&mut self, json: &Json<'_>, table: &str, path: &str) -> Result<(), Error> {
        match &json.kind {
            Kind::Array(items) => {
                let mut numbers = vec![0.0; items.len()];
                for (number, item) in numbers.iter_mut().zip(items) {
                    number.read(item, table, path)?;
                }
                *self = Some(numbers);
            }
            Kind::Null => *self = None,
            other => return Err(mismatch(other, path, "[]float64")),
        }
        Ok(())
    }

    fn read_env(&mut self, name: &str, key: &Key, env: &Env) -> Result<(), Error> {
        let Some(value) = env.get(name) else {
            return Ok(());
        };
        if value.trim().is_empty() {
            *self = Some(Vec::new());
            return Ok(());
        }

        let numbers: Result<Vec<f64>, _> = value.split(',').map(str::parse).collect();
        let numbers = numbers.map_err(|_| float_error(name, key, value, "[]float64"))?;
        *self = Some(numbers);
        Ok(())
    }

    fn write(&mut self, out: &mut Writer, display: bool) {
        let Some(numbers) = self else {
            return out.plain("null");
        };

        out.open('[');
        for number in numbers {
            out.item();
            number.write(out, display);
        }
        out.close(']');
    }

    fn is_empty(&self) -> bool {
        self.is_none()
    }
}

/// Per-level Pebble options, as a list of objects. Environment variables cannot set them.
impl Value for Vec<Nested<LevelOptions>> {
    fn read(&mut self, json: &Json<'_>, table: &str, path: &str) -> Result<(), Error> {
        match &json.kind {
            Kind::Array(items) => {
                let mut levels = vec![Nested::default(); items.len()];
                for (level, item) in levels.iter_mut().zip(items) {
                    level.read(item, table, path)?;
                }
                *self = levels;
            }
            Kind::Null => {}
            other => return Err(mismatch(other, path, "[]pebble.levelOptions")),
        }
        Ok(())
    }

    fn read_env(&mut self, _name: &str, _key: &Key, _env: &Env) -> Result<(), Error> {
        Ok(())
    }

    fn write(&mut self, out: &mut Writer, display: bool) {
        out.open('[');
        for level in self {
            out.item();
            level.write(out, display);
        }
        out.close(']');
    }

    fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }

    fn shape(&self) -> Shape {
        shape_of(&mut LevelOptions::default())
    }
}
