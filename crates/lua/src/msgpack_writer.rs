//! Writes the items of MessagePack, for both the fast and the general path of `cmsgpack.pack`.

/// The maximum nesting depth when packing. Deeper tables are packed as nil.
pub(super) const NESTING_MAX: usize = 16;

pub(super) fn write_nil(out: &mut Vec<u8>) {
    out.push(0xc0);
}

pub(super) fn write_boolean(out: &mut Vec<u8>, flag: bool) {
    out.push(if flag { 0xc3 } else { 0xc2 });
}

pub(super) fn write_string(out: &mut Vec<u8>, text: &[u8]) {
    match text.len() {
        len @ 0..32 => out.push(0xa0 | len as u8),
        len @ 32..256 => out.extend_from_slice(&[0xd9, len as u8]),
        len @ 256..65536 => {
            out.push(0xda);
            out.extend_from_slice(&(len as u16).to_be_bytes());
        }
        len => {
            out.push(0xdb);
            out.extend_from_slice(&(len as u32).to_be_bytes());
        }
    }
    out.extend_from_slice(text);
}

pub(super) fn write_integer(out: &mut Vec<u8>, number: i64) {
    let (kind, bytes): (u8, usize) = match number {
        -32..=127 => return out.push(number as u8),
        0x80..=0xff => (0xcc, 1),
        0x100..=0xffff => (0xcd, 2),
        0x1_0000..=0xffff_ffff => (0xce, 4),
        0x1_0000_0000.. => (0xcf, 8),
        -128..=-33 => (0xd0, 1),
        -32_768..=-129 => (0xd1, 2),
        -2_147_483_648..=-32_769 => (0xd2, 4),
        ..=-2_147_483_649 => (0xd3, 8),
    };
    out.push(kind);
    out.extend_from_slice(&number.to_be_bytes()[8 - bytes..]);
}

pub(super) fn write_number(out: &mut Vec<u8>, number: f64) {
    let is_whole =
        (-9_223_372_036_854_775_808.0..9_223_372_036_854_775_808.0).contains(&number) && number.trunc() == number;
    if is_whole {
        return write_integer(out, number as i64);
    }
    let short = number as f32;
    if f64::from(short) == number {
        out.push(0xca);
        out.extend_from_slice(&short.to_be_bytes());
    } else {
        out.push(0xcb);
        out.extend_from_slice(&number.to_be_bytes());
    }
}

pub(super) fn write_array_header(out: &mut Vec<u8>, count: usize) {
    write_header(out, count, [0x90, 0xdc, 0xdd]);
}

pub(super) fn write_map_header(out: &mut Vec<u8>, count: usize) {
    write_header(out, count, [0x80, 0xde, 0xdf]);
}

fn write_header(out: &mut Vec<u8>, count: usize, kinds: [u8; 3]) {
    match count {
        0..16 => out.push(kinds[0] | count as u8),
        16..65536 => {
            out.push(kinds[1]);
            out.extend_from_slice(&(count as u16).to_be_bytes());
        }
        _ => {
            out.push(kinds[2]);
            out.extend_from_slice(&(count as u32).to_be_bytes());
        }
    }
}
