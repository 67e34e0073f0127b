//! Stores lines as Parquet files, which other tools such as DuckDB can also read.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::column::reader::get_typed_column_reader;
use parquet::data_type::{ByteArray, ByteArrayType, DataType, Int32Type, Int64Type};
use parquet::errors::{ParquetError, Result};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::reader::{ChunkReader, FileReader, RowGroupReader, SerializedFileReader};
use parquet::file::serialized_reader::ReadOptionsBuilder;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;
use parquet::schema::types::ColumnPath;

use crate::line::{Labels, Line, Record, Time};

/// The columns, in the order in which they are written. The `stream` and `labels` columns exist
/// only for external tools, because a line's row number already identifies its stream.
const SCHEMA: &str = "message lines {
    required int32 stream;
    required int64 time (TIMESTAMP(NANOS, true));
    required int64 number;
    required binary labels (STRING);
    required binary metadata (STRING);
    required binary text (STRING);
}";
const TIME: usize = 1;
const NUMBER: usize = 2;
const METADATA: usize = 4;
const TEXT: usize = 5;
/// The number of rows per page. Reading one row decompresses its whole page.
const PAGE_LINES: usize = 1_024;

/// A line with its stream ID.
pub type Row = (u32, Line);

/// The row range and the labels of one stream. The rows in the range are sorted by timestamp.
pub type RowRange = (Range<usize>, Arc<Labels>);

/// A stream's labels and the ascending timestamps of its lines.
pub type Times = (Arc<Labels>, Vec<Time>);

/// Encodes rows, which must be sorted by stream and then by time.
///
/// # Errors
/// Returns an error if the Parquet writer fails.
pub fn write(rows: &[Row]) -> Result<Vec<u8>> {
    let mut properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(1)?))
        .set_statistics_enabled(EnabledStatistics::None)
        .set_data_page_row_count_limit(PAGE_LINES)
        .set_column_dictionary_enabled(ColumnPath::from("text"), false);
    for column in ["time", "number"] {
        let column = ColumnPath::from(column);
        properties = properties
            .set_column_dictionary_enabled(column.clone(), false)
            .set_column_encoding(column, Encoding::DELTA_BINARY_PACKED);
    }
    // Without a dictionary, each row would repeat the labels, which can be a hundred times larger
    // than the line.
    properties = properties.set_column_dictionary_page_size_limit("labels".into(), usize::MAX);
    // Leave the time column uncompressed, because metric queries read all timestamps and
    // compression barely reduces the column's size.
    let time = ColumnPath::from("time");
    properties = properties
        .set_column_data_page_row_count_limit(time.clone(), rows.len().max(1))
        .set_column_compression(time, Compression::UNCOMPRESSED);
    let schema = Arc::new(parse_message_type(SCHEMA)?);
    let mut file = SerializedFileWriter::new(Vec::new(), schema, properties.build().into())?;
    let mut labels = BTreeMap::new();
    let mut group = file.next_row_group()?;
    let out = &mut group;
    column::<Int32Type>(out, rows, |(stream, _)| *stream as i32)?;
    column::<Int64Type>(out, rows, |(_, line)| line.record.time as i64)?;
    column::<Int64Type>(out, rows, |(_, line)| line.number as i64)?;
    column::<ByteArrayType>(out, rows, |(stream, line)| {
        labels
            .entry(*stream)
            .or_insert_with(|| json(&line.labels))
            .clone()
    })?;
    column::<ByteArrayType>(out, rows, |(_, line)| json(&line.record.metadata))?;
    column::<ByteArrayType>(out, rows, |(_, line)| line.record.text.as_str().into())?;
    group.close()?;
    file.into_inner()
}

fn json(labels: &Labels) -> ByteArray {
    let json = serde_json::to_vec(labels).expect("labels should serialize");
    json.into()
}

fn column<T: DataType>(
    group: &mut SerializedRowGroupWriter<'_, Vec<u8>>,
    rows: &[Row],
    value: impl FnMut(&Row) -> T::T,
) -> Result<()> {
    let mut column = group
        .next_column()?
        .expect("schema should have this column");
    let values: Vec<_> = rows.iter().map(value).collect();
    column.typed::<T>().write_batch(&values, None, None)?;
    column.close()
}

/// Returns the lines in the given row ranges and time range, in file order.
///
/// # Errors
/// Returns an error if the file is not a valid chunk file.
pub fn read(
    file: impl ChunkReader + 'static,
    times: &Range<Time>,
    ranges: &[RowRange],
) -> Result<Vec<Line>> {
    // The page index lets the reader skip other pages.
    let options = ReadOptionsBuilder::new().with_page_index().build();
    let file = SerializedFileReader::new_with_options(file, options)?;
    let group = &*file.get_row_group(0)?;
    let (ranges, timestamps) = narrow_to_times(group, times, ranges)?;
    if ranges.is_empty() {
        return Ok(Vec::new());
    }
    let numbers = values::<Int64Type>(group, NUMBER, &ranges)?;
    let metadata = values::<ByteArrayType>(group, METADATA, &ranges)?;
    let texts = values::<ByteArrayType>(group, TEXT, &ranges)?;
    let labels = ranges
        .iter()
        .flat_map(|(range, labels)| range.clone().map(move |_| labels));
    let line = |(index, labels): (usize, &Arc<Labels>)| {
        let metadata = serde_json::from_slice(metadata[index].data());
        let record = Record {
            time: timestamps[index],
            text: texts[index].as_utf8()?.to_owned(),
            metadata: metadata.map_err(|error| ParquetError::External(error.into()))?,
        };
        Ok(Line {
            number: numbers[index] as u64,
            labels: Arc::clone(labels),
            record: record.into(),
        })
    };
    labels.enumerate().map(line).collect()
}

/// Returns the timestamps in each row range that fall within a time range.
///
/// # Errors
/// Returns an error if the file is not a valid chunk file.
pub fn read_times(
    file: impl ChunkReader + 'static,
    times: &Range<Time>,
    ranges: &[RowRange],
) -> Result<Vec<Times>> {
    let file = SerializedFileReader::new(file)?;
    let (ranges, timestamps) = narrow_to_times(&*file.get_row_group(0)?, times, ranges)?;
    let mut timestamps = timestamps.into_iter();
    Ok(ranges
        .into_iter()
        .map(|(range, labels)| (labels, timestamps.by_ref().take(range.len()).collect()))
        .collect())
}

/// Narrows row ranges to a time range, and also returns the timestamps of the remaining rows.
fn narrow_to_times(
    group: &dyn RowGroupReader,
    times: &Range<Time>,
    ranges: &[RowRange],
) -> Result<(Vec<RowRange>, Vec<Time>)> {
    let all = values::<Int64Type>(group, TIME, ranges)?;
    let mut found = Vec::new();
    let mut timestamps = Vec::new();
    let mut rest = &all[..];
    for (range, labels) in ranges {
        let (stream_times, after) = rest.split_at(range.len());
        rest = after;
        let before = |end: Time| stream_times.partition_point(|time| (*time as Time) < end);
        let first = before(times.start);
        let end = before(times.end);
        if first < end {
            let range = range.start + first..range.start + end;
            found.push((range, Arc::clone(labels)));
            timestamps.extend(stream_times[first..end].iter().map(|time| *time as Time));
        }
    }
    Ok((found, timestamps))
}

/// Returns the values of a column in the given row ranges.
fn values<T: DataType>(
    group: &dyn RowGroupReader,
    column: usize,
    ranges: &[RowRange],
) -> Result<Vec<T::T>> {
    let mut column = get_typed_column_reader::<T>(group.get_column_reader(column)?);
    let too_short = || ParquetError::EOF("a column is too short".to_owned());
    let count = ranges.iter().map(|(range, _)| range.len()).sum();
    let mut values = Vec::with_capacity(count);
    let mut position = 0;
    for (range, _) in ranges {
        let skipped = range.start - position;
        if column.skip_records(skipped)? < skipped {
            return Err(too_short());
        }
        let end = values.len() + range.len();
        while values.len() < end {
            let (records, ..) = column.read_records(end - values.len(), None, None, &mut values)?;
            if records == 0 {
                return Err(too_short());
            }
        }
        position = range.end;
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn stream_labels_are_written_once() {
        let streams = 200;
        let lines = 20;
        let bytes = 10_000;
        let stream = |stream: u32| {
            let label = (format!("l{stream}"), "x".repeat(bytes));
            let line = Line::without_text(Labels::from_iter([label]).into());
            vec![(stream, line); lines]
        };
        let rows: Vec<_> = (0..streams).flat_map(stream).collect();
        let file = Bytes::from(write(&rows).expect("write should succeed"));
        let file = SerializedFileReader::new(file).expect("file should be valid");
        let written = file.metadata().row_group(0).total_byte_size() as usize;
        assert!(written < 2 * streams as usize * bytes, "{written} bytes");
    }

    #[test]
    fn only_requested_rows_are_read() {
        let line = |number: usize| Line {
            number: number as u64,
            labels: Arc::default(),
            record: Record {
                time: 5 + number as Time,
                text: format!("line {number}"),
                metadata: Labels::default(),
            }
            .into(),
        };
        let count = 3 * PAGE_LINES;
        let rows: Vec<_> = (0..count).map(|number| (7, line(number))).collect();
        let file = Bytes::from(write(&rows).expect("write should succeed"));
        let all = 0..Time::MAX;
        for (times, ranges, expected) in [
            (all.clone(), vec![(0, count)], (0..count).collect()),
            (
                all.clone(),
                vec![(1, 2), (count - 2, count)],
                vec![1, count - 2, count - 1],
            ),
            (7..9, vec![(0, 1), (1, 3), (3, count)], vec![2, 3]),
            (0..5, vec![(0, count)], vec![]),
            (all, vec![], vec![]),
        ] {
            let ranges: Vec<_> = ranges
                .into_iter()
                .map(|(first, end)| (first..end, Arc::default()))
                .collect();
            let expected: Vec<_> = expected.into_iter().map(line).collect();
            let found = read(file.clone(), &times, &ranges).expect("file should be valid");
            assert_eq!(found, expected, "{times:?}, {ranges:?}");
            let found = read_times(file.clone(), &times, &ranges).expect("file should be valid");
            let found = found.into_iter().flat_map(|(_, times)| times);
            let expected = expected.iter().map(|line| line.record.time);
            assert!(found.eq(expected), "{times:?}, {ranges:?}");
        }
        let beyond = [(0..count + 1, Arc::default())];
        assert!(read(file, &(0..Time::MAX), &beyond).is_err());
    }
}
