//! A request's view of the store: key lookups, range selection and the evaluation of transaction
//! comparisons.

use std::cell::OnceCell;

use bytes::Bytes;
use littleraft_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest,
};
use littleraft_api::mvccpb::KeyValue;

use super::budget::Budget;
use super::disk::{Disk, DiskView};
use super::error::{Rejection, StoreError};
use super::index::{KeyRange, Version};
use super::range::{Horizon, Selection};
use super::state::State;

/// A view of the file that is opened when first needed.
pub struct LazyView<'a> {
    disk: &'a Disk,
    view: OnceCell<DiskView>,
}

impl<'a> LazyView<'a> {
    pub fn new(disk: &'a Disk) -> Self {
        Self { disk, view: OnceCell::new() }
    }

    pub fn open(&self) -> Result<&DiskView, StoreError> {
        if let Some(view) = self.view.get() {
            return Ok(view);
        }
        let view = self.disk.view()?;
        Ok(self.view.get_or_init(|| view))
    }

    /// Returns the view if it was opened.
    pub fn into_inner(self) -> Option<DiskView> {
        self.view.into_inner()
    }
}

/// The state as visible to one request.
pub struct RequestView<'a> {
    pub state: &'a State,
    pub view: &'a LazyView<'a>,
    pub horizon: Horizon,
    pub budget: &'a Budget,
}

impl RequestView<'_> {
    pub fn find(&self, key: &[u8]) -> Result<Option<KeyValue>, Rejection> {
        let version = self.state.index.at(key, self.horizon.revision);
        version.map(|version| self.read(&version)).transpose()
    }

    fn read(&self, version: &Version) -> Result<KeyValue, Rejection> {
        self.budget.charge_keys(1)?;
        self.budget.charge_read(version)?;
        let record = self.state.record(version.revision(), self.view.open()?)?;
        Ok(record.into_key_value(version.revision()))
    }

    /// Charges the budget for scanning a range.
    pub fn visit(&self, range: KeyRange<'_>) -> Result<(), Rejection> {
        self.budget.charge_scan(&self.state.index, range, self.horizon.compacted)
    }

    /// Selects the keys of a range.
    pub fn selection(&self, request: &RangeRequest) -> Result<Selection, Rejection> {
        self.visit(KeyRange { key: &request.key, end: &request.range_end })?;
        let selection = Selection::new(self.state, request, self.horizon)?;
        self.budget.charge_keys(selection.len())?;
        Ok(selection)
    }

    /// Evaluates the comparisons of a read-only transaction and selects the keys of its ranges.
    pub fn select(&self, request: TxnRequest) -> Result<(bool, Vec<Selection>), Rejection> {
        let plan = self.plan(request)?;
        let selected = plan.steps.into_iter().map(|step| {
            let Step::Range(request) = step else {
                panic!("a write transaction must go through the log");
            };
            self.selection(&request)
        });
        let selected: Result<_, Rejection> = selected.collect();
        Ok((plan.succeeded, selected?))
    }

    /// Evaluates every comparison, including nested ones, before any operation runs.
    pub fn plan(&self, request: TxnRequest) -> Result<Plan, Rejection> {
        let mut succeeded = true;
        for compare in &request.compare {
            if !self.holds(compare)? {
                succeeded = false;
                break;
            }
        }
        let branch = if succeeded { request.success } else { request.failure };
        let steps = branch.into_iter().map(|op| self.step(op)).collect::<Result<_, Rejection>>()?;
        Ok(Plan { succeeded, steps })
    }

    fn step(&self, op: RequestOp) -> Result<Step, Rejection> {
        Ok(match op.request.ok_or(Rejection::KeyNotFound)? {
            Request::RequestRange(request) => Step::Range(request),
            Request::RequestPut(request) => Step::Put(request),
            Request::RequestDeleteRange(request) => Step::Delete(request),
            Request::RequestTxn(request) => Step::Txn(self.plan(request)?),
        })
    }

    fn holds(&self, compare: &Compare) -> Result<bool, Rejection> {
        let range = KeyRange { key: &compare.key, end: &compare.range_end };
        self.visit(range)?;
        let is_in_record = matches!(
            CompareTarget::try_from(compare.target),
            Ok(CompareTarget::Value | CompareTarget::Lease)
        );
        let mut exists = false;
        for (_, version) in self.state.index.range(range, self.horizon.revision) {
            exists = true;
            let kv = if is_in_record {
                self.read(&version)?
            } else {
                version.without_value(Bytes::new())
            };
            if !holds_for(compare, &kv) {
                return Ok(false);
            }
        }
        // A missing key has no value to compare, but its numeric fields are treated as zero.
        let by_value = compare.target == CompareTarget::Value as i32;
        Ok(exists || (!by_value && holds_for(compare, &KeyValue::default())))
    }
}

/// A transaction whose comparisons have been evaluated.
pub struct Plan {
    pub succeeded: bool,
    pub steps: Vec<Step>,
}

impl Plan {
    /// Appends all steps that will run, including nested ones, to `steps`.
    pub fn flatten_into<'a>(&'a self, steps: &mut Vec<&'a Step>) {
        for step in &self.steps {
            match step {
                Step::Txn(plan) => plan.flatten_into(steps),
                step => steps.push(step),
            }
        }
    }
}

/// An operation in the selected branch.
pub enum Step {
    Range(RangeRequest),
    Put(PutRequest),
    Delete(DeleteRangeRequest),
    Txn(Plan),
}

/// Returns a response header with only the revision set.
pub fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}

fn holds_for(compare: &Compare, kv: &KeyValue) -> bool {
    use std::cmp::Ordering::{Equal, Greater, Less};

    let union = compare.target_union.as_ref();
    // An operand that is missing, or that belongs to a different target, is treated as zero.
    let ordering = match CompareTarget::try_from(compare.target) {
        Ok(CompareTarget::Version) => kv.version.cmp(&match union {
            Some(TargetUnion::Version(version)) => *version,
            _ => 0,
        }),
        Ok(CompareTarget::Create) => kv.create_revision.cmp(&match union {
            Some(TargetUnion::CreateRevision(revision)) => *revision,
            _ => 0,
        }),
        Ok(CompareTarget::Mod) => kv.mod_revision.cmp(&match union {
            Some(TargetUnion::ModRevision(revision)) => *revision,
            _ => 0,
        }),
        Ok(CompareTarget::Lease) => kv.lease.cmp(&match union {
            Some(TargetUnion::Lease(lease)) => *lease,
            _ => 0,
        }),
        Ok(CompareTarget::Value) => kv.value[..].cmp(match union {
            Some(TargetUnion::Value(value)) => value,
            _ => &[],
        }),
        Err(_) => Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering == Equal,
        Ok(CompareResult::NotEqual) => ordering != Equal,
        Ok(CompareResult::Greater) => ordering == Greater,
        Ok(CompareResult::Less) => ordering == Less,
        Err(_) => true,
    }
}
