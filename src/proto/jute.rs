//! Jute, the encoding of ZooKeeper's protocol: the fields of a record follow each other in order,
//! big-endian, without tags or padding.

use std::borrow::Cow;

/// The reason why bytes cannot be decoded as a record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The bytes end before the record does.
    #[error("the data ends too early: {what} needs {needed} bytes, but only {remaining} are left")]
    Truncated {
        /// The kind of field that was to be read.
        what: &'static str,
        /// The number of bytes that the field needs at least.
        needed: usize,
        /// The number of bytes that are left.
        remaining: usize,
    },
    /// A byte field or string has a length below -1. (-1 means null.)
    #[error("a field has the negative length {0}")]
    NegativeLength(i32),
    /// A field is null that must have a value.
    #[error("a field is null, but must contain a {0}")]
    UnexpectedNull(&'static str),
    /// A number is not one of those that the field allows.
    #[error("unknown {what}: {value}")]
    UnknownValue {
        /// What the number should stand for.
        what: &'static str,
        /// The number that was read.
        value: i64,
    },
}

/// Decodes the fields of one frame, in order. Where possible, the decoded values borrow the bytes
/// of the frame.
#[derive(Debug, Clone)]
pub struct Decoder<'a> {
    /// The bytes that were not read yet.
    rest: &'a [u8],
}

impl<'a> Decoder<'a> {
    /// Creates a decoder that begins at the first byte of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Decodes a whole record.
    ///
    /// # Errors
    /// The error of the first field that cannot be decoded.
    pub fn read<T: Decode<'a>>(&mut self) -> Result<T, DecodeError> {
        T::decode(self)
    }

    /// Returns the number of bytes that were not read yet.
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Returns the bytes that were not read yet.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Returns the next `len` bytes as they are. `what` is the name of these bytes in an error.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`] if fewer bytes are left.
    pub fn take(&mut self, what: &'static str, len: usize) -> Result<&'a [u8], DecodeError> {
        match self.rest.split_at_checked(len) {
            Some((taken, rest)) => {
                self.rest = rest;
                Ok(taken)
            }
            None => Err(DecodeError::Truncated { what, needed: len, remaining: self.rest.len() }),
        }
    }

    /// Returns the next `N` bytes as an array. `what` is the name of these bytes in an error.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`] if fewer bytes are left.
    pub fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], DecodeError> {
        match self.rest.split_first_chunk::<N>() {
            Some((taken, rest)) => {
                self.rest = rest;
                Ok(*taken)
            }
            None => Err(DecodeError::Truncated { what, needed: N, remaining: self.rest.len() }),
        }
    }

    /// Reads a length. Returns `None` for -1, which means null.
    fn length(&mut self, what: &'static str) -> Result<Option<usize>, DecodeError> {
        let len = i32::from_be_bytes(self.array(what)?);
        match usize::try_from(len) {
            Ok(len) => Ok(Some(len)),
            Err(_) if len == -1 => Ok(None),
            Err(_) => Err(DecodeError::NegativeLength(len)),
        }
    }

    /// Reads a byte field. Returns `None` if it is null, which is not the same as empty.
    ///
    /// # Errors
    /// The length of the field is below -1, or greater than the number of bytes that are left.
    pub fn buffer(&mut self) -> Result<Option<&'a [u8]>, DecodeError> {
        match self.length("byte field")? {
            Some(len) => self.take("byte field", len).map(Some),
            None => Ok(None),
        }
    }

    /// Reads a string. Returns `None` if it is null. Bytes that are not UTF-8 become U+FFFD, as in
    /// Java.
    ///
    /// # Errors
    /// The length of the string is below -1, or greater than the number of bytes that are left.
    pub fn string(&mut self) -> Result<Option<Cow<'a, str>>, DecodeError> {
        match self.length("string")? {
            Some(len) => Ok(Some(decode_text(self.take("string", len)?))),
            None => Ok(None),
        }
    }

    /// Reads a list. Returns `None` if it is null.
    ///
    /// A list with a count below -1 counts as empty, as in Apache's generated code.
    ///
    /// # Errors
    /// The bytes that are left cannot contain so many items, which is noticed before memory is
    /// allocated; or an item cannot be decoded.
    pub fn vector<T: Decode<'a>>(&mut self) -> Result<Option<Vec<T>>, DecodeError> {
        let Some(count) = self.count(T::MIN_LEN)? else { return Ok(None) };
        let mut items = Vec::with_capacity(count);
        for _ in 0..count {
            items.push(T::decode(self)?);
        }
        Ok(Some(items))
    }

    /// Reads the number of items of a list, before its items. Returns `None` if the list is null.
    ///
    /// # Errors
    /// The bytes that are left cannot contain so many items of at least `len_min` bytes.
    #[inline]
    pub(crate) fn count(&mut self, len_min: usize) -> Result<Option<usize>, DecodeError> {
        let count = i32::from_be_bytes(self.array("vector count")?);
        if count == -1 {
            return Ok(None);
        }

        // Any other negative count means an empty list, as in Apache's generated code.
        let count = usize::try_from(count).unwrap_or(0);
        let needed = count.saturating_mul(len_min.max(1));
        if needed > self.rest.len() {
            let remaining = self.rest.len();
            return Err(DecodeError::Truncated { what: "vector", needed, remaining });
        }
        Ok(Some(count))
    }
}

/// Decodes text. Valid UTF-8, which nearly all text is, is checked in a fast way and not copied.
fn decode_text(bytes: &[u8]) -> Cow<'_, str> {
    match str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => String::from_utf8_lossy(bytes),
    }
}

/// A value that can be decoded from the bytes of a frame.
pub trait Decode<'a>: Sized {
    /// The minimum number of bytes of an encoded value. With it, the count of a list is checked
    /// before memory is allocated.
    const MIN_LEN: usize;

    /// Decodes one value.
    ///
    /// # Errors
    /// [`DecodeError`], which says what is wrong.
    fn decode(from: &mut Decoder<'a>) -> Result<Self, DecodeError>;
}

/// A value that can be encoded as a part of a frame.
pub trait Encode {
    /// Appends the encoded value to `out`.
    fn encode(&self, out: &mut Vec<u8>);
}

/// A value whose encoding always has the same length. A record that consists only of such values is
/// encoded and decoded in one step.
pub trait Packed {
    /// Writes the value to the beginning of `to`, and returns the part of `to` after it.
    ///
    /// # Panics
    /// If `to` is too short for the value.
    fn pack<'a>(&self, to: &'a mut [u8]) -> &'a mut [u8];

    /// Reads a value from the beginning of `from`, and shortens `from` to the part after it.
    ///
    /// # Panics
    /// If `from` is too short for the value.
    fn unpack(from: &mut &[u8]) -> Self;
}

/// Methods that append encoded values to a frame.
pub trait JutePut {
    /// Appends a length or a count. A number that does not fit into an `i32` is written as the
    /// largest `i32`. Such a record is longer than any frame may be, so the sender must refuse it.
    fn put_len(&mut self, len: usize);
    /// Appends a byte field, or null.
    fn put_buffer(&mut self, bytes: Option<&[u8]>);
    /// Appends a string in UTF-8. Java's writer encodes some characters in another way.
    fn put_string(&mut self, string: &str);
    /// Appends a value of any type that can be encoded.
    fn put<T: Encode + ?Sized>(&mut self, record: &T);
}

impl JutePut for Vec<u8> {
    fn put_len(&mut self, len: usize) {
        let len = i32::try_from(len).unwrap_or(i32::MAX);
        self.extend_from_slice(&len.to_be_bytes());
    }

    fn put_buffer(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => {
                self.put_len(bytes.len());
                self.extend_from_slice(bytes);
            }
            None => self.extend_from_slice(&(-1i32).to_be_bytes()),
        }
    }

    fn put_string(&mut self, string: &str) {
        self.put_buffer(Some(string.as_bytes()));
    }

    fn put<T: Encode + ?Sized>(&mut self, record: &T) {
        record.encode(self);
    }
}

/// Implements decoding and encoding for integer types.
macro_rules! integer {
    ($($int:ty),*) => {$(
        impl Decode<'_> for $int {
            const MIN_LEN: usize = size_of::<$int>();

            fn decode(from: &mut Decoder<'_>) -> Result<Self, DecodeError> {
                Ok(<$int>::from_be_bytes(from.array(stringify!($int))?))
            }
        }

        impl Encode for $int {
            fn encode(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_be_bytes());
            }
        }

        impl Packed for $int {
            fn pack<'a>(&self, to: &'a mut [u8]) -> &'a mut [u8] {
                let (front, rest) = to.split_first_chunk_mut().expect("room for an integer");
                *front = self.to_be_bytes();
                rest
            }

            #[inline]
            fn unpack(from: &mut &[u8]) -> Self {
                let (front, rest) = from.split_first_chunk().expect("an integer");
                *from = rest;
                <$int>::from_be_bytes(*front)
            }
        }
    )*};
}

integer!(i8, i32, i64);

impl Decode<'_> for bool {
    const MIN_LEN: usize = 1;

    fn decode(from: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        Ok(i8::decode(from)? != 0)
    }
}

impl Encode for bool {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }
}

impl<'a> Decode<'a> for Cow<'a, str> {
    const MIN_LEN: usize = 4;

    fn decode(from: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        from.string()?.ok_or(DecodeError::UnexpectedNull("string"))
    }
}

impl Encode for Cow<'_, str> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_string(self);
    }
}

impl<'a> Decode<'a> for Option<Cow<'a, str>> {
    const MIN_LEN: usize = 4;

    fn decode(from: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        from.string()
    }
}

impl Encode for Option<Cow<'_, str>> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_buffer(self.as_ref().map(|string| string.as_bytes()));
    }
}

impl<'a> Decode<'a> for Option<&'a [u8]> {
    const MIN_LEN: usize = 4;

    fn decode(from: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        from.buffer()
    }
}

impl Encode for Option<&[u8]> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_buffer(*self);
    }
}

impl<'a, T: Decode<'a>> Decode<'a> for Vec<T> {
    const MIN_LEN: usize = 4;

    fn decode(from: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        from.vector()?.ok_or(DecodeError::UnexpectedNull("vector"))
    }
}

impl<T: Encode> Encode for Vec<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_len(self.len());
        for item in self {
            item.encode(out);
        }
    }
}

impl<'a, T: Decode<'a>> Decode<'a> for Option<Vec<T>> {
    const MIN_LEN: usize = 4;

    fn decode(from: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        from.vector()
    }
}

impl<T: Encode> Encode for Option<Vec<T>> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Some(items) => items.encode(out),
            None => (-1i32).encode(out),
        }
    }
}

/// Declares a record, with functions that decode and encode its fields in the order written. If the
/// declaration begins with `secret`, the record gets no `Debug` implementation.
// A macro can only be exported from the root. Other packages use it as `__private::record`.
#[macro_export]
#[doc(hidden)]
macro_rules! __record {
    ($(#[$meta:meta])* pub struct $name:ident<$lt:lifetime> {
        $($(#[$field_meta:meta])* pub $field:ident: $kind:ty,)*
    }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $name<$lt> { $($(#[$field_meta])* pub $field: $kind,)* }
        $crate::__record!(@impl ($lt) ($name<$lt>) $($field: $kind,)*);
    };
    (secret $(#[$meta:meta])* pub struct $name:ident<$lt:lifetime> {
        $($(#[$field_meta:meta])* pub $field:ident: $kind:ty,)*
    }) => {
        $(#[$meta])*
        #[derive(Clone, PartialEq, Eq)]
        pub struct $name<$lt> { $($(#[$field_meta])* pub $field: $kind,)* }
        $crate::__record!(@impl ($lt) ($name<$lt>) $($field: $kind,)*);
    };
    (packed $(#[$meta:meta])* pub struct $name:ident {
        $($(#[$field_meta:meta])* pub $field:ident: $kind:ty,)*
    }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $name { $($(#[$field_meta])* pub $field: $kind,)* }

        impl $crate::__private::proto::Decode<'_> for $name {
            const MIN_LEN: usize = 0 $(+ <$kind as $crate::__private::proto::Decode<'_>>::MIN_LEN)*;

            #[inline]
            fn decode(
                from: &mut $crate::__private::proto::Decoder<'_>,
            ) -> Result<Self, $crate::__private::proto::DecodeError> {
                let bytes: [u8; <Self as $crate::__private::proto::Decode<'_>>::MIN_LEN] =
                    from.array(stringify!($name))?;
                let mut rest = &bytes[..];
                Ok(Self { $($field: $crate::__private::proto::Packed::unpack(&mut rest),)* })
            }
        }

        impl $crate::__private::proto::Encode for $name {
            fn encode(&self, out: &mut Vec<u8>) {
                let mut bytes = [0; <Self as $crate::__private::proto::Decode<'_>>::MIN_LEN];
                let rest = &mut bytes[..];
                $(let rest = $crate::__private::proto::Packed::pack(&self.$field, rest);)*
                debug_assert!(rest.is_empty());
                out.extend_from_slice(&bytes);
            }
        }
    };
    ($(#[$meta:meta])* pub struct $name:ident {
        $($(#[$field_meta:meta])* pub $field:ident: $kind:ty,)*
    }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $name { $($(#[$field_meta])* pub $field: $kind,)* }
        $crate::__record!(@impl ('a) ($name) $($field: $kind,)*);
    };
    (@impl ($lt:lifetime) ($name:ty) $($field:ident: $kind:ty,)*) => {
        impl<$lt> $crate::__private::proto::Decode<$lt> for $name {
            const MIN_LEN: usize = 0 $(+ <$kind as $crate::__private::proto::Decode<$lt>>::MIN_LEN)*;

            fn decode(
                from: &mut $crate::__private::proto::Decoder<$lt>,
            ) -> Result<Self, $crate::__private::proto::DecodeError> {
                Ok(Self { $($field: from.read()?,)* })
            }
        }

        impl<$lt> $crate::__private::proto::Encode for $name {
            fn encode(&self, out: &mut Vec<u8>) {
                $($crate::__private::proto::Encode::encode(&self.$field, out);)*
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No memory is allocated for the claimed length.
    #[test]
    fn vector_longer_than_its_frame_is_refused() {
        let bytes = [0x7f, 0xff, 0xff, 0xff, 0, 0];
        let refused = Decoder::new(&bytes).vector::<i64>();
        assert!(matches!(refused, Err(DecodeError::Truncated { what: "vector", .. })));
    }

    #[test]
    fn null_and_empty_buffers_differ() {
        let mut out = Vec::new();
        out.put_buffer(None);
        out.put_buffer(Some(b""));
        let mut from = Decoder::new(&out);
        assert_eq!(from.buffer(), Ok(None));
        assert_eq!(from.buffer(), Ok(Some(&b""[..])));
        assert_eq!(from.remaining(), 0);
    }

    #[test]
    fn length_below_minus_one_is_refused() {
        assert_eq!(
            Decoder::new(&(-2i32).to_be_bytes()).buffer(),
            Err(DecodeError::NegativeLength(-2))
        );
    }

    #[test]
    fn vector_with_a_count_below_minus_one_is_read_as_empty() {
        let bytes = (-2i32).to_be_bytes();
        assert_eq!(Decoder::new(&bytes).vector::<i32>(), Ok(Some(vec![])));
    }

    /// The text contains U+FFFD in their place.
    #[test]
    fn surrogates_from_java_are_replaced() {
        // U+1F600 as Java's writer emits it: two surrogates of three bytes each (CESU-8).
        let mut out = Vec::new();
        out.put_buffer(Some(&[0xed, 0xa0, 0xbd, 0xed, 0xb8, 0x80]));
        let read = Decoder::new(&out).string().unwrap().unwrap();
        assert!(read.chars().all(|c| c == char::REPLACEMENT_CHARACTER));
    }
}
