//! Prepares an image or a PDF for a model. An image is turned upright, scaled down and encoded again, which also removes
//! its metadata.

use std::io::Cursor;

use anthill_contracts::job::attachment::{AttachmentSize, PDF_PREFIX, PreparedAttachment, SIDE_PIXELS_MAX};
use anthill_contracts::job::document::SkipReason;
use anthill_contracts::ports::extractor::ExtractedText;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use image::codecs::jpeg::JpegEncoder;
use image::{DynamicImage, ImageDecoder as _, ImageError, ImageFormat, ImageReader, Rgb, RgbImage};

use crate::kind::DocumentFormat;
use crate::limits::{MIB, Result, UNPACKED_BYTES_MAX, damaged};
use crate::pdf;

/// An image whose PNG would be larger is encoded as JPEG.
const PNG_BYTES_MAX: usize = MIB;

const JPEG_QUALITY: u8 = 90;

/// Returns a `PreparedAttachment` as JSON text, because a child process returns only text.
pub(crate) fn prepare(_: &str, bytes: &[u8]) -> Result<ExtractedText> {
    let prepared = if matches!(DocumentFormat::detect("", bytes), Some(DocumentFormat::Pdf)) {
        let url = PDF_PREFIX.to_owned() + &BASE64_STANDARD.encode(bytes);
        PreparedAttachment::new(url, AttachmentSize::Pages(pdf::page_count(bytes)?))
    } else {
        prepare_image(bytes)?
    };
    Ok(ExtractedText {
        text: serde_json::to_string(&prepared).map_err(damaged)?,
        locations: Vec::new(),
    })
}

fn prepare_image(bytes: &[u8]) -> Result<PreparedAttachment> {
    let reader = ImageReader::new(Cursor::new(bytes))
        .with_guessed_format()
        .map_err(damaged)?;
    let is_photo = reader.format() == Some(ImageFormat::Jpeg);
    let mut decoder = reader.into_decoder().map_err(|error| skip_reason(&error))?;
    let (width, height) = decoder.dimensions();
    // The text of a long screenshot would be illegible after scaling.
    let is_too_long = width.max(height) > (2 * SIDE_PIXELS_MAX).max(width.min(height).saturating_mul(4));
    if is_too_long || decoder.total_bytes() > UNPACKED_BYTES_MAX as u64 {
        return Err(SkipReason::UnpacksTooLarge);
    }
    // The decoder fills the rest of a truncated JPEG with grey.
    if is_photo && is_truncated_jpeg(bytes) {
        return Err(SkipReason::Damaged);
    }
    let orientation = decoder.orientation().map_err(damaged)?;
    let mut image = DynamicImage::from_decoder(decoder).map_err(|error| skip_reason(&error))?;
    if image.width().max(image.height()) > SIDE_PIXELS_MAX {
        image = image.thumbnail(SIDE_PIXELS_MAX, SIDE_PIXELS_MAX);
    }
    image.apply_orientation(orientation);
    let image = without_transparency(image);
    let mut encoded = Vec::new();
    let mut format = "png";
    if !is_photo {
        image
            .write_to(&mut Cursor::new(&mut encoded), ImageFormat::Png)
            .map_err(damaged)?;
    }
    if is_photo || encoded.len() > PNG_BYTES_MAX {
        format = "jpeg";
        encoded.clear();
        JpegEncoder::new_with_quality(&mut encoded, JPEG_QUALITY)
            .encode_image(&image)
            .map_err(damaged)?;
    }
    let url = format!("data:image/{format};base64,{}", BASE64_STANDARD.encode(encoded));
    Ok(PreparedAttachment::new(
        url,
        AttachmentSize::Pixels(image.width(), image.height()),
    ))
}

/// Whether no scan of a JPEG is followed by an end marker. The metadata is skipped, because it may hold a whole thumbnail.
fn is_truncated_jpeg(bytes: &[u8]) -> bool {
    const START_OF_SCAN: u8 = 0xda;
    let mut rest = bytes.get(2..).unwrap_or_default();
    while let [0xff, marker @ 0xc0..=0xfe, high, low, ..] = *rest
        && marker != START_OF_SCAN
    {
        rest = rest
            .get(2 + usize::from(u16::from_be_bytes([high, low]))..)
            .unwrap_or_default();
    }
    memchr::memmem::find(rest, b"\xff\xd9").is_none()
}

/// Puts an image on a background, because providers differ in what they show behind it. The background is white, unless
/// the image has transparent parts and little but white in the others.
fn without_transparency(image: DynamicImage) -> RgbImage {
    if !image.color().has_alpha() {
        return image.into_rgb8();
    }
    let image = image.into_rgba8();
    let is_light = image
        .pixels()
        .all(|pixel| pixel[3] < 128 || pixel.0[..3].iter().all(|value| *value > 200));
    let background = if is_light { 0 } else { 255 };
    RgbImage::from_fn(image.width(), image.height(), |x, y| {
        let [red, green, blue, alpha] = image.get_pixel(x, y).0.map(u32::from);
        Rgb([red, green, blue]
            .map(|value| u8::try_from((value * alpha + background * (255 - alpha)) / 255).unwrap_or(u8::MAX)))
    })
}

const fn skip_reason(error: &ImageError) -> SkipReason {
    match error {
        ImageError::Limits(_) => SkipReason::UnpacksTooLarge,
        ImageError::Unsupported(_) => SkipReason::Binary,
        _ => SkipReason::Damaged,
    }
}

#[cfg(test)]
mod tests;
