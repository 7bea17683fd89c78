//! The wear budget, which delays commits to limit how much is written to the disk per day.
//!
//! It is a token bucket that counts bytes written to the device. It fills evenly over the day, and
//! a commit is charged what it actually wrote. While tokens last, commits start immediately.
//! Afterwards they wait until there are tokens again, or until a time or size limit is reached.
//!
//! ```text
//! 20 GB a day = 231 kB/s ──▶ bucket, 1.67 GB at most ──▶ commits of 8 kB and more
//! ```
//! The budget applies to a whole day, so the bucket holds two hours' worth. A burst, a test or a
//! storm of reconnects runs at full speed, and only sustained load is delayed. A day that begins
//! with a full bucket writes 26 hours' worth, 8 % more than the budget.
//!
//! A lone sender that waits for each acknowledgement gains no batching from the delay. Its commits
//! are delayed anyway, because each costs a whole sync: at 8 kB each, 20 GB a day allow 28 per
//! second. Even if no other client is sending, an earlier commit would only spend the tokens that
//! the next one needs.
//!
//! This module uses no clock and no files. `mono_ms` is an argument, and [`crate::Site`] stores the
//! remaining balance.

/// The capacity of the bucket, in milliseconds of budget.
const CAPACITY_MS: f64 = 2.0 * 3_600_000.0;

/// The largest debt, in milliseconds of budget. Debt arises because a commit that has waited for
/// the maximum time proceeds without tokens. Debt beyond a whole day's budget is forgiven.
const DEBT_MS_MAX: f64 = 24.0 * 3_600_000.0;

/// The step by which the stored balance follows the actual one, as a fraction of a full bucket.
/// Small commits write up to half a gigabyte between two checkpoints. If the balance were stored
/// only with checkpoints, each `kill -9` would refund that much.
const STORE_STEP: f64 = 1.0 / 64.0;

/// The initial estimate of a commit's overhead. ext4 writes about this much per sync.
const INITIAL_OVERHEAD_BYTES: f64 = 8192.0;

/// A token bucket for the bytes written to the device.
#[derive(Clone, Debug)]
pub struct WearBudget {
    bytes_per_ms: f64,
    tokens: f64,
    filled_at_ms: u64,
    /// The stored balance, which a restart would restore.
    stored: f64,
    /// The estimated fixed cost of a commit.
    overhead_bytes: f64,
    /// The estimated bytes written to the device per byte committed.
    factor: f64,
    /// `None` until the disk first reports written bytes, which an in-memory disk never does.
    uncounted: Option<Uncounted>,
}

/// The commits since the disk's count of written bytes last rose.
#[derive(Clone, Copy, Debug, Default)]
struct Uncounted {
    commits: f64,
    bytes: f64,
    /// The tokens that were taken for them in advance.
    paid: f64,
}

impl Default for WearBudget {
    /// Creates an unlimited budget, with which a commit never waits.
    fn default() -> Self {
        WearBudget::new(0.0, 0)
    }
}

impl WearBudget {
    /// Creates a budget that is half full, because earlier writes are unknown. With 0 GB there is
    /// no budget, and a commit never waits.
    pub fn new(gb_per_day: f64, mono_ms: u64) -> Self {
        let bytes_per_ms = gb_per_day.max(0.0) * 1e9 / 86_400_000.0;
        WearBudget {
            bytes_per_ms,
            tokens: bytes_per_ms * CAPACITY_MS / 2.0,
            filled_at_ms: mono_ms,
            stored: f64::INFINITY,
            overhead_bytes: INITIAL_OVERHEAD_BYTES,
            factor: 1.0,
            uncounted: None,
        }
    }

    /// Restores the balance that an earlier process stored. Downtime earns no tokens.
    pub fn restore(&mut self, left_bytes: i64) {
        let owed_max = self.bytes_per_ms * DEBT_MS_MAX;
        self.tokens = (left_bytes as f64).clamp(-owed_max, self.tokens_max());
    }

    /// Changes the daily budget. The balance carries over, within the limits of the new bucket.
    pub(crate) fn set_gb_per_day(&mut self, gb_per_day: f64, mono_ms: u64) {
        let left = self.left_bytes(mono_ms);
        *self = WearBudget {
            overhead_bytes: self.overhead_bytes,
            factor: self.factor,
            uncounted: self.uncounted,
            ..WearBudget::new(gb_per_day, mono_ms)
        };
        if let Some(left) = left {
            self.restore(left);
        }
    }

    /// Whether there is a budget at all.
    pub fn is_limited(&self) -> bool {
        self.bytes_per_ms > 0.0
    }

    /// The bytes that may be written without delay. Commits wait while the value is negative.
    /// Returns `None` if there is no budget.
    pub fn left_bytes(&self, mono_ms: u64) -> Option<i64> {
        self.is_limited().then(|| self.tokens_at(mono_ms) as i64)
    }

    /// Returns a new balance to store if the stored one is too far from the actual one.
    ///
    /// The stored balance never exceeds the actual one, so a `kill -9` gains nothing. With 1,000 MB
    /// left, 974 MB is stored, and it is updated once the balance falls below that or rises above
    /// 1,026 MB.
    pub fn note(&mut self, mono_ms: u64) -> Option<i64> {
        let left = self.left_bytes(mono_ms)? as f64;
        let step = self.tokens_max() * STORE_STEP;
        if (self.stored..=self.stored + 2.0 * step).contains(&left) {
            return None;
        }
        self.stored = left - step;
        Some(self.stored as i64)
    }

    /// The estimated cost of writing `bytes` in one commit.
    pub fn cost_bytes(&self, bytes: usize) -> f64 {
        self.overhead_bytes + self.factor * bytes as f64
    }

    /// Returns when the budget allows a commit of `bytes`, which is `mono_ms` if it does so now.
    pub fn ready_at_ms(&mut self, mono_ms: u64, bytes: usize) -> u64 {
        if !self.is_limited() {
            return mono_ms;
        }
        self.fill(mono_ms);
        // A commit that costs more than the bucket holds proceeds when the bucket is full.
        // Otherwise it would wait forever.
        let cost = self.cost_bytes(bytes).min(self.tokens_max());
        let missing = cost - self.tokens;
        if missing <= 0.0 {
            return mono_ms;
        }
        mono_ms + (missing / self.bytes_per_ms).ceil().min(1e12) as u64
    }

    /// Takes the tokens of a commit of `bytes`, after which the disk's count of written bytes has
    /// risen by `device_bytes`. That count rises only a few times a second, so a commit in between
    /// pays its probable cost, and the next rise settles the difference.
    pub fn spend(&mut self, mono_ms: u64, bytes: usize, device_bytes: u64) {
        if device_bytes == 0 && self.uncounted.is_none() {
            return;
        }
        let cost = self.cost_bytes(bytes);
        let uncounted = self.uncounted.get_or_insert_default();
        uncounted.commits += 1.0;
        uncounted.bytes += bytes as f64;
        if device_bytes > 0 {
            return self.charge(mono_ms, device_bytes);
        }
        uncounted.paid += cost;
        self.take(mono_ms, cost);
    }

    /// Charges for an increase in the disk's count of written bytes, which includes writes other
    /// than commits.
    pub fn charge(&mut self, mono_ms: u64, device_bytes: u64) {
        if device_bytes == 0 {
            return;
        }
        let device_bytes = device_bytes as f64;
        let uncounted = self
            .uncounted
            .replace(Uncounted::default())
            .unwrap_or_default();
        if uncounted.commits > 0.0 {
            self.learn(
                uncounted.bytes / uncounted.commits,
                device_bytes / uncounted.commits,
            );
        }
        self.take(mono_ms, device_bytes - uncounted.paid);
    }

    fn take(&mut self, mono_ms: u64, tokens: f64) {
        if self.is_limited() {
            self.fill(mono_ms);
            let owed_max = self.bytes_per_ms * DEBT_MS_MAX;
            self.tokens = (self.tokens - tokens).max(-owed_max);
        }
    }

    fn tokens_max(&self) -> f64 {
        self.bytes_per_ms * CAPACITY_MS
    }

    fn tokens_at(&self, mono_ms: u64) -> f64 {
        let elapsed_ms = mono_ms.saturating_sub(self.filled_at_ms) as f64;
        (self.tokens + elapsed_ms * self.bytes_per_ms).min(self.tokens_max())
    }

    fn fill(&mut self, mono_ms: u64) {
        self.tokens = self.tokens_at(mono_ms);
        self.filled_at_ms = self.filled_at_ms.max(mono_ms);
    }

    /// Updates the estimates: the overhead from small commits, and the factor from large ones.
    fn learn(&mut self, bytes: f64, device_bytes: f64) {
        const WEIGHT: f64 = 0.1;
        if bytes < 2.0 * self.overhead_bytes {
            let sample = (device_bytes - self.factor * bytes).clamp(512.0, 262_144.0);
            self.overhead_bytes += WEIGHT * (sample - self.overhead_bytes);
        } else {
            let sample = ((device_bytes - self.overhead_bytes) / bytes).clamp(0.5, 10.0);
            self.factor += WEIGHT * (sample - self.factor);
        }
    }
}

#[cfg(test)]
mod tests;
