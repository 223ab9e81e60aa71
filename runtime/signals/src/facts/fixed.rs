//! Fixed-point numbers and their exponential decay. Integer arithmetic makes equal facts give equal results on every
//! machine.
//!
//! Numbers are Q16.16, so 65 536 is one. An age is divided into steps of 1/64 half-life. Whole half-lives are shifts,
//! and the factor for the remaining steps comes from a Q0.62 table, with linear interpolation between steps. Everything
//! truncates toward zero. Without interpolation, an entry that is written more than once per step would have its age
//! rounded to zero on each write, and never decay.

/// One, in Q16.16.
pub const ONE: i64 = 1 << 16;

/// Table steps per half-life.
const STEPS: u64 = 64;

/// The largest age that is distinguished, in milliseconds. Multiplied by [`STEPS`], it still fits in 64 bits.
const AGE_MAX: u64 = u64::MAX / STEPS;

/// The number of half-lives after which evidence expires. A millionth is then left, which for sixteen runs is about the
/// resolution of Q16.16.
pub const HALF_LIVES_MAX: u64 = 20;

/// Whether an age exceeds [`HALF_LIVES_MAX`] half-lives. Always false for a half-life of 0, which disables decay.
pub const fn is_expired(age_ms: u64, half_life_ms: u64) -> bool {
    half_life_ms != 0 && age_ms > half_life_ms.saturating_mul(HALF_LIVES_MAX)
}

/// `2^(-k/64)` in Q0.62 for k = 0..64.
static FACTORS: [u64; 64] = factors();

/// Builds the table by repeated multiplication with `2^(-1/64)`, rounding down at each step. It is accurate to 2^-55.
const fn factors() -> [u64; 64] {
    // 2^(-1/64) in Q0.62.
    const STEP: u128 = 4_562_008_997_483_360_349;
    let mut table = [0; 64];
    let mut value: u128 = 1 << 62;
    let mut k = 0;
    while k < table.len() {
        #[expect(
            clippy::cast_possible_truncation,
            reason = "a factor of at most one in Q0.62 fits 63 bits"
        )]
        {
            table[k] = value as u64;
        }
        value = (value * STEP) >> 62;
        k += 1;
    }
    table
}

/// A decay factor, computed once and applied to all sums of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decay {
    factor: u64,
    shift: u32,
}

impl Decay {
    /// Returns the decay after `age_ms` at this half-life. A half-life of 0 disables decay.
    pub const fn after(age_ms: u64, half_life_ms: u64) -> Self {
        if half_life_ms == 0 || age_ms == 0 {
            return Self {
                factor: 1 << 62,
                shift: 0,
            };
        }
        if is_expired(age_ms, half_life_ms) {
            return Self { factor: 0, shift: 0 };
        }
        // No realistic age is clamped: the limit is nine million years.
        let age = if age_ms < AGE_MAX { age_ms } else { AGE_MAX };
        let scaled = age * STEPS;
        let steps = scaled / half_life_ms;
        let halvings = steps / STEPS;
        #[expect(
            clippy::cast_possible_truncation,
            reason = "a remainder below 64, and at most 20 halvings"
        )]
        Self {
            factor: FACTORS[(steps % STEPS) as usize]
                - interpolate_drop(steps % STEPS, scaled % half_life_ms, half_life_ms),
            shift: halvings as u32,
        }
    }

    /// Decays a value, truncating toward zero.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_possible_wrap,
        reason = "a factor of at most one makes no number larger"
    )]
    pub const fn apply(self, value: i64) -> i64 {
        let size = ((value.unsigned_abs() as u128 * self.factor as u128) >> 62) as u64 >> self.shift;
        if value < 0 {
            (size as i64).wrapping_neg()
        } else {
            size as i64
        }
    }

    /// Decays an unsigned value.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "a factor of at most one makes no number larger"
    )]
    pub const fn apply_u32(self, value: u32) -> u32 {
        (((value as u128 * self.factor as u128) >> 62) as u64 >> self.shift) as u32
    }
}

/// Returns how much the factor drops over the fraction `rest / whole` of a table step, by linear
/// interpolation.
#[expect(
    clippy::cast_possible_truncation,
    reason = "a step below 64, and a part of a difference of factors"
)]
const fn interpolate_drop(step: u64, rest: u64, whole: u64) -> u64 {
    let place = step as usize;
    let next = if step + 1 == STEPS {
        1 << 61
    } else {
        FACTORS[place + 1]
    };
    // 64-bit division is much faster than 128-bit division, and covers half-lives of up to seven weeks.
    let way = if whole <= u32::MAX as u64 {
        (rest << 32) / whole
    } else {
        (((rest as u128) << 32) / whole as u128) as u64
    };
    (((FACTORS[place] - next) as u128 * way as u128) >> 32) as u64
}

/// Converts a float to Q16.16, clamping it to ±1e9.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the value is clamped to what fits"
)]
pub fn from_f64(value: f64) -> i64 {
    (value.clamp(-1e9, 1e9) * 65_536.0).round() as i64
}

/// Converts a Q16.16 number to a float.
pub fn to_f64(value: i64) -> f64 {
    value as f64 / 65_536.0
}

#[cfg(test)]
mod tests;
