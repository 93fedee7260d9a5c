//! Visits the parts of a file descriptor.
//!
//! The descriptor is a dynamic message here, because a `FileDescriptorProto` would lose its custom options.

use prost_reflect::{DynamicMessage, Value};

/// Calls `visit` with the file and with each message in it. A path is that of Protobuf's source locations.
pub(super) fn each_part(
    file: &mut DynamicMessage,
    mut visit: impl FnMut(&[i32], &mut DynamicMessage),
) {
    descend(file, &mut Vec::new(), &mut visit);
}

fn descend(
    part: &mut DynamicMessage,
    path: &mut Vec<i32>,
    visit: &mut impl FnMut(&[i32], &mut DynamicMessage),
) {
    visit(path, part);

    for (field, value) in part.fields_mut() {
        path.push(field.number() as i32);
        if let Value::Message(inner) = value {
            descend(inner, path, visit);
        }
        for (index, inner) in (0..).zip(items(value)) {
            path.push(index);
            descend(inner, path, visit);
            path.pop();
        }
        path.pop();
    }
}

/// The messages in a list.
fn items(list: &mut Value) -> impl Iterator<Item = &mut DynamicMessage> {
    let values = list.as_list_mut().into_iter().flatten();
    values.filter_map(Value::as_message_mut)
}
