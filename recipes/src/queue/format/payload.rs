//! The data format of the nodes of a queue's items, which is Curator's.
//!
//! Sans-IO. The data of a node begins with the version of the format. Each item follows as a
//! marker, the length of the item and its bytes. An end marker comes after all items.

const VERSION: [u8; 4] = [0, 1, 0, 1];
const ITEM: u8 = 1;
const END: u8 = 2;

/// Encodes the data of a node with these items, usually one. Returns `None` if an item is too
/// large.
pub(crate) fn encode<T: AsRef<[u8]>>(items: &[T]) -> Option<Vec<u8>> {
    let mut data = VERSION.to_vec();
    for item in items {
        let item = item.as_ref();
        data.push(ITEM);
        data.extend(i32::try_from(item.len()).ok()?.to_be_bytes());
        data.extend(item);
    }
    data.push(END);
    Some(data)
}

/// Decodes the items of a node. Returns `None` if the data is not in Curator's format.
pub(crate) fn decode(data: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut rest = data.strip_prefix(&VERSION)?;
    let mut items = Vec::new();
    loop {
        match rest {
            [END] => return Some(items),
            [ITEM, a, b, c, d, item @ ..] => {
                let len = usize::try_from(i32::from_be_bytes([*a, *b, *c, *d])).ok()?;
                let (item, after) = item.split_at_checked(len)?;
                items.push(item.to_vec());
                rest = after;
            }
            _ => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn items_have_the_data_format_of_curator() {
        let data = [0, 1, 0, 1, 1, 0, 0, 0, 2, b'h', b'i', 2];
        assert_eq!(encode(&["hi"]).unwrap(), data);
        assert_eq!(decode(&data), Some(vec![b"hi".to_vec()]));
        // A node with several items, and one without any.
        let two = [&data[..11], &data[4..]].concat();
        assert_eq!(decode(&two), Some(vec![b"hi".to_vec(); 2]));
        assert_eq!(encode(&["hi", "hi"]).unwrap(), two);
        assert_eq!(decode(&[0, 1, 0, 1, 2]), Some(Vec::new()));
    }

    proptest! {
        #[test]
        fn encoded_data_can_be_decoded(items: Vec<Vec<u8>>) {
            prop_assert_eq!(decode(&encode(&items).unwrap()), Some(items));
        }

        #[test]
        fn arbitrary_data_is_decoded_or_refused(data: Vec<u8>, is_begun: bool) {
            let data = if is_begun { [&VERSION[..], &data].concat() } else { data };
            if let Some(items) = decode(&data) {
                prop_assert!(items.iter().map(Vec::len).sum::<usize>() <= data.len());
            }
        }
    }
}
