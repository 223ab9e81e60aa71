//! Scaling, orientation, transparency and refusals.

use image::{Rgba, RgbaImage};

use super::*;

fn encode(image: impl Into<DynamicImage>, format: ImageFormat) -> Vec<u8> {
    let mut bytes = Vec::new();
    image
        .into()
        .write_to(&mut Cursor::new(&mut bytes), format)
        .expect("it is valid");
    bytes
}

fn decode(bytes: &[u8]) -> RgbImage {
    let url = prepare_image(bytes).expect("it is valid").url;
    let data = BASE64_STANDARD
        .decode(url.split_once(',').expect("it is valid").1)
        .expect("it is valid");
    image::load_from_memory(&data).expect("it is valid").into_rgb8()
}

#[test]
fn a_photo_is_turned_upright_and_scaled_down() {
    let left_is_white = RgbImage::from_fn(3136, 64, |x, _| Rgb([if x < 1568 { 255 } else { 0 }; 3]));
    let mut photo = encode(left_is_white, ImageFormat::Jpeg);
    let turn_clockwise =
        b"\xff\xe1\0\x22Exif\0\0MM\0*\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0\x06\0\0\0\0\0\0";
    photo.splice(2..2, *turn_clockwise);
    let shown = decode(&photo);
    assert_eq!(shown.dimensions(), (32, 1568));
    assert!(shown[(9, 9)][0] > 200 && shown[(9, 1500)][0] < 50);
    assert_eq!(
        prepare_image(&photo[..photo.len() - 200]),
        Err(SkipReason::Damaged)
    );
}

#[test]
fn text_on_a_transparent_background_stays_visible() {
    for ink in [0, 255] {
        let image = RgbaImage::from_fn(2, 1, |x, _| Rgba([ink, ink, ink, if x == 0 { 255 } else { 0 }]));
        for format in [ImageFormat::Png, ImageFormat::WebP] {
            let shown = decode(&encode(image.clone(), format));
            assert_eq!([shown[(0, 0)][0], shown[(1, 0)][0]], [ink, 255 - ink]);
        }
    }
}

#[test]
fn a_huge_image_or_another_format_is_refused_unread() {
    let mut huge = encode(RgbImage::new(1, 1), ImageFormat::Bmp);
    huge[18..26].copy_from_slice(&[30_000_u32.to_le_bytes(); 2].concat());
    assert_eq!(prepare_image(&huge), Err(SkipReason::UnpacksTooLarge));
    assert_eq!(prepare_image(b"\0\0\0\x18ftypheic"), Err(SkipReason::Binary));
}
