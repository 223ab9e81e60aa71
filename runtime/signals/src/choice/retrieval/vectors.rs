//! Embeddings quantized to eight bits per component, and compared by cosine. Callers supply them: this crate calls no
//! model.

/// Maximum number of dimensions of a vector.
pub const DIMENSIONS_MAX: usize = 4096;

/// An embedding, scaled so that its largest component is 127 or -127.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vector {
    components: Box<[i8]>,
    norm_bits: u32,
}

/// The signs of a vector's components, folded into 256 bits. The Hamming distance of two sketches estimates the angle
/// between their vectors.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sketch([u64; 4]);

const SKETCH_BITS: usize = 256;

impl Vector {
    /// Creates a vector. Returns `None` if the components are empty, too many, or all zero.
    pub fn new(numbers: impl Into<Box<[i8]>>) -> Option<Self> {
        let components = numbers.into();
        if components.len() > DIMENSIONS_MAX {
            // The dot product could overflow.
            return None;
        }
        let norm = (dot(&components, &components) as f32).sqrt();
        (norm > 0.0).then(|| Self {
            components,
            norm_bits: norm.to_bits(),
        })
    }

    pub fn components(&self) -> &[i8] {
        &self.components
    }

    /// Returns the direction of a weighted sum of normalized vectors.
    #[expect(clippy::cast_possible_truncation, reason = "no number exceeds the largest")]
    pub(super) fn sum<'a>(parts: impl IntoIterator<Item = (f32, &'a Self)>) -> Option<Self> {
        let mut sums = Vec::new();
        for (weight, part) in parts {
            sums.resize(sums.len().max(part.components.len()), 0.0_f32);
            let scale = weight / f32::from_bits(part.norm_bits);
            for (sum, number) in sums.iter_mut().zip(&part.components) {
                *sum += scale * f32::from(*number);
            }
        }
        let largest = sums.iter().map(|sum| sum.abs()).fold(f32::MIN_POSITIVE, f32::max);
        let numbers = sums.iter().map(|sum| (sum / largest * 127.0).round() as i8);
        Self::new(numbers.collect::<Vec<_>>())
    }

    /// Returns the component that is orthogonal to `other`.
    pub(super) fn orthogonal_to(&self, other: &Self) -> Option<Self> {
        Self::sum([(1.0, self), (-self.cosine(other)?, other)])
    }

    pub(super) fn sketch(&self) -> Sketch {
        let mut sums = [0_i32; SKETCH_BITS];
        for (place, number) in self.components.iter().enumerate() {
            sums[place % SKETCH_BITS] += i32::from(*number);
        }
        Sketch(std::array::from_fn(|word| {
            let sums = sums[64 * word..][..64].iter();
            sums.fold(0, |bits, sum| bits << 1 | u64::from(*sum > 0))
        }))
    }

    /// Returns a function that estimates the cosine with another vector from its sketch.
    pub(super) fn cosine_estimator(&self) -> impl Fn(&Sketch) -> f32 {
        let own = self.sketch();
        let angle_per_bit = std::f32::consts::PI / self.components.len().min(SKETCH_BITS) as f32;
        let cosines: [f32; SKETCH_BITS + 1] = std::array::from_fn(|bits| (bits as f32 * angle_per_bit).cos());
        move |other| {
            let differing = own.0.iter().zip(other.0).map(|(a, b)| (a ^ b).count_ones());
            cosines[differing.sum::<u32>() as usize]
        }
    }

    /// Returns the cosine similarity, or `None` if the dimensions differ, which means that different models produced
    /// the vectors.
    pub fn cosine(&self, other: &Self) -> Option<f32> {
        (self.components.len() == other.components.len()).then(|| {
            let norms = f32::from_bits(self.norm_bits) * f32::from_bits(other.norm_bits);
            dot(&self.components, &other.components) as f32 / norms
        })
    }
}

fn dot(a: &[i8], b: &[i8]) -> i32 {
    a.iter()
        .zip(b)
        .map(|(a, b)| i32::from(i16::from(*a) * i16::from(*b)))
        .sum()
}
