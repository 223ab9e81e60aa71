//! Tracks the receipts that this node issued to external agents and that await an outcome, with totals per tenant.
//!
//! An outcome counts only while its receipt is listed here. The receipt is removed in the same batch that stores the
//! outcome.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::ReceiptId;
use anthill_contracts::knowledge::external::{ArmReports, ExternalRecallStats};
use anthill_contracts::knowledge::signal::{Arm, FactOrigin, Receipt};
use anthill_contracts::stored;

use crate::write_batch::WriteBatch;

/// Key prefix of an open receipt, followed by its holder's hash, its time and its ID.
const OPEN_KEY: &[u8] = &[0xff, b'o'];

/// Key prefix of a tenant's [`ExternalRecallStats`]; the tenant's number follows.
const REPORTING_KEY: &[u8] = &[0xff, b'r'];

/// Identifies a receipt's holder: a hash of the tenant and the caller.
type HolderHash = [u8; 8];

type OpenEntry = (u64, ReceiptId);

/// The open receipts by holder, oldest first.
#[derive(Debug, Default)]
pub(super) struct OpenReceipts {
    by_holder: BTreeMap<HolderHash, BTreeSet<OpenEntry>>,
    /// The receipt totals, by tenant.
    pub(super) reporting: BTreeMap<u128, ExternalRecallStats>,
}

impl OpenReceipts {
    /// Loads a stored row if it has one of this module's prefixes, and returns whether it did.
    pub(super) fn load_row(&mut self, key: &[u8], value: &[u8]) -> Result<bool, String> {
        let invalid = || format!("invalid key of {} bytes", key.len());
        if let Some(rest) = key.strip_prefix(OPEN_KEY) {
            let (holder, rest) = rest.split_first_chunk().ok_or_else(invalid)?;
            let (at, id) = rest.split_first_chunk().ok_or_else(invalid)?;
            let id = ReceiptId::from_bytes(id.try_into().map_err(|_| invalid())?);
            self.by_holder
                .entry(*holder)
                .or_default()
                .insert((u64::from_be_bytes(*at), id));
        } else if let Some(tenant) = key.strip_prefix(REPORTING_KEY) {
            let tenant = u128::from_be_bytes(tenant.try_into().map_err(|_| invalid())?);
            let counts =
                stored::decode("the counts of receipts", value).map_err(|error| error.to_string())?;
            self.reporting.insert(tenant, counts);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Adds a receipt. Evicts and returns its holder's oldest receipts beyond `open_max`.
    pub(super) fn insert(
        &mut self,
        receipt: &Receipt,
        open_max: usize,
        ledger: &mut WriteBatch,
    ) -> Vec<ReceiptId> {
        let (holder, issued) = holder_and_entry(receipt);
        self.update_totals(receipt, ledger, |arm| arm.issued += 1);
        let open = self.by_holder.entry(holder).or_default();
        open.insert(issued);
        ledger.put(row_key(holder, issued), Some(Vec::new()));
        drop_oldest(holder, open, ledger, |open, _| open > open_max)
    }

    pub(super) fn contains(&self, receipt: &Receipt) -> bool {
        let (holder, issued) = holder_and_entry(receipt);
        self.by_holder
            .get(&holder)
            .is_some_and(|open| open.contains(&issued))
    }

    /// Removes a receipt and counts it as reported, if it is open.
    pub(super) fn close(&mut self, receipt: &Receipt, cost_micro: Option<u64>, ledger: &mut WriteBatch) {
        let (holder, issued) = holder_and_entry(receipt);
        if self
            .by_holder
            .get_mut(&holder)
            .is_some_and(|open| open.remove(&issued))
        {
            ledger.put(row_key(holder, issued), None);
            self.update_totals(receipt, ledger, |arm| {
                arm.reported += 1;
                arm.priced += u64::from(cost_micro.is_some());
                arm.cost += cost_micro.unwrap_or(0) as f64 / 1e6;
            });
        }
    }

    /// Removes and returns the receipts that were issued earlier than `before`.
    pub(super) fn expire(&mut self, before: u64, ledger: &mut WriteBatch) -> Vec<ReceiptId> {
        let mut expired = Vec::new();
        self.by_holder.retain(|holder, open| {
            expired.extend(drop_oldest(*holder, open, ledger, |_, at| at < before));
            !open.is_empty()
        });
        expired
    }

    fn update_totals(
        &mut self,
        receipt: &Receipt,
        ledger: &mut WriteBatch,
        change: impl FnOnce(&mut ArmReports),
    ) {
        let tenant = FactOrigin::tenant_number(&receipt.tenant);
        let counts = self.reporting.entry(tenant).or_default();
        change(match receipt.arm {
            Arm::Treated => &mut counts.treated,
            Arm::Control => &mut counts.control,
        });
        ledger.put(
            [REPORTING_KEY, &tenant.to_be_bytes()].concat(),
            rmp_serde::to_vec(counts).ok(),
        );
    }
}

fn drop_oldest(
    holder: HolderHash,
    open: &mut BTreeSet<OpenEntry>,
    ledger: &mut WriteBatch,
    is_over: impl Fn(usize, u64) -> bool,
) -> Vec<ReceiptId> {
    let mut dropped = Vec::new();
    while let Some(oldest) = open.first().copied().filter(|(at, _)| is_over(open.len(), *at)) {
        open.remove(&oldest);
        ledger.put(row_key(holder, oldest), None);
        dropped.push(oldest.1);
    }
    dropped
}

fn holder_and_entry(receipt: &Receipt) -> (HolderHash, OpenEntry) {
    let caller = receipt.external.as_ref().map_or("", |run| &run.caller);
    let digest = Digest::of_parts([receipt.tenant.as_str(), caller].map(str::as_bytes));
    let holder = digest.as_bytes().first_chunk().expect("a digest has 32 bytes");
    (*holder, (receipt.at.0, receipt.receipt_id))
}

fn row_key(holder: HolderHash, (at, id): OpenEntry) -> Vec<u8> {
    [OPEN_KEY, &holder, &at.to_be_bytes(), id.as_bytes()].concat()
}
