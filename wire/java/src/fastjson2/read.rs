//! Reads a JSONB value into the form that the same Java value has in Hessian.

use std::collections::HashMap;
use std::rc::Rc;

use diwan_wire_hessian::{Builder, ENUM_MARKER, Kind, NodeId, Value};

use super::path::{self, PathSegment};
use super::scalars::Cursor;
use super::{Error, classes, tag};

/// A repeated name is charged as one element for this many bytes, like a string in Hessian.
const NAME_BYTES_PER_ELEMENT: usize = 8;

/// Reads the value that extends from `position` to the end of `input`.
pub(super) fn read_jsonb_value<'a>(
    input: &'a [u8],
    position: usize,
    depth_max: u32,
    elements_left: &mut usize,
) -> Result<Value<'a>, Error> {
    let mut reader = JsonbReader {
        cursor: Cursor { input, position },
        builder: Builder::new(),
        symbols: HashMap::new(),
        targets: Vec::new(),
        children: HashMap::new(),
        last_reference: None,
        depth: 0,
        depth_max,
        elements_left,
    };

    let root = reader.read_value(None)?;
    if reader.cursor.position != input.len() {
        return Err(reader.cursor.invalid_error("the end of the value"));
    }
    Ok(reader.builder.finish(root))
}

/// The place of a value: the index of its container in `JsonbReader::targets`, and its key there.
type ChildLocation = (usize, PathSegment);

struct JsonbReader<'a, 'b> {
    cursor: Cursor<'a>,
    builder: Builder<'a>,
    symbols: HashMap<i64, Rc<str>>,
    /// The values to which a path may refer. The root is the first.
    targets: Vec<NodeId>,
    children: HashMap<ChildLocation, usize>,
    last_reference: Option<NodeId>,
    depth: u32,
    depth_max: u32,
    elements_left: &'b mut usize,
}

impl<'a> JsonbReader<'a, '_> {
    fn charge_elements(&mut self, elements: usize) -> Result<(), Error> {
        let remaining = self.elements_left.checked_sub(elements);
        *self.elements_left = remaining.ok_or(Error::TooLarge)?;
        Ok(())
    }

    fn read_symbol(&mut self) -> Result<Rc<str>, Error> {
        if tag::is_string(self.cursor.peek()?) {
            let name: Rc<str> = self.cursor.read_string()?.into();
            self.symbols
                .insert(self.cursor.read_integer()?, name.clone());
            return Ok(name);
        }

        let name = self.symbols.get(&self.cursor.read_integer()?).cloned();
        let name =
            name.ok_or_else(|| self.cursor.invalid_error("a symbol that has been defined"))?;
        self.charge_elements(name.len() / NAME_BYTES_PER_ELEMENT)?;
        Ok(name)
    }

    fn read_value(&mut self, location: Option<ChildLocation>) -> Result<NodeId, Error> {
        self.charge_elements(1)?;
        if self.cursor.consume_tag(tag::REFERENCE)? {
            return self.read_reference(location);
        }
        let is_typed = self.cursor.consume_tag(tag::TYPED)?;
        let class = is_typed.then(|| self.read_symbol()).transpose()?;

        let is_container = matches!(self.cursor.peek()?, tag::SHORT_ARRAY..=tag::OBJECT);
        if !is_container {
            let has_identity = is_typed || self.cursor.peek()? == tag::BINARY;
            let scalar = self.read_scalar(class.as_deref())?;
            if has_identity {
                self.add_reference_target(scalar, location);
            }
            return Ok(scalar);
        }

        if self.depth == self.depth_max {
            return Err(Error::TooDeep(self.depth_max));
        }
        let reserved = self.builder.reserve();
        let target = self.add_reference_target(reserved, location);

        self.depth += 1;
        let container = if self.cursor.consume_tag(tag::OBJECT)? {
            self.read_object(class.as_deref(), target)?
        } else {
            self.read_array(class.as_deref(), target)?
        };
        self.depth -= 1;

        self.builder.put(reserved, container);
        Ok(reserved)
    }

    fn add_reference_target(&mut self, node: NodeId, location: Option<ChildLocation>) -> usize {
        let target = self.targets.len();
        self.targets.push(node);
        self.children
            .extend(location.map(|location| (location, target)));
        target
    }

    fn read_reference(&mut self, location: Option<ChildLocation>) -> Result<NodeId, Error> {
        let path = self.cursor.read_string()?;
        let resolve = || {
            let mut target = 0;
            for segment in path::parse_path(&path, self.depth_max as usize)? {
                target = *self.children.get(&(target, segment))?;
            }
            self.targets.get(target).copied()
        };

        let node = match &*path {
            "#-1" => self.last_reference,
            ".." => location.map(|(container, _)| self.targets[container]),
            _ => resolve(),
        };
        self.last_reference = node;
        node.ok_or_else(|| self.cursor.invalid_error("the path of an earlier value"))
    }

    fn read_scalar(&mut self, class: Option<&str>) -> Result<NodeId, Error> {
        let scalar = self.cursor.read_scalar()?;
        let node = self.builder.copy(&scalar);

        let Some(class) = class.filter(|_| scalar.as_str().is_some()) else {
            return Ok(node);
        };
        Ok(match &*classes::hessian_object_class(class) {
            _ if class.starts_with('[') => node,
            class @ "java.lang.Class" => self.builder.object(class, &[("name", node)]),
            class => {
                let marker = self.builder.null();
                self.builder
                    .object(class, &[("name", node), (ENUM_MARKER, marker)])
            }
        })
    }

    fn read_array_length(&mut self) -> Result<usize, Error> {
        match self.cursor.read_byte()? {
            tag::ARRAY => self.cursor.read_length(),
            tag @ tag::SHORT_ARRAY..tag::ARRAY => Ok((tag - tag::SHORT_ARRAY).into()),
            _ => Err(self.cursor.invalid_error("a value")),
        }
    }

    fn read_array(&mut self, class: Option<&str>, target: usize) -> Result<NodeId, Error> {
        let mut items = Vec::new();
        for index in 0..self.read_array_length()? {
            items.push(self.read_value(Some((target, PathSegment::Index(index))))?);
        }

        let class = class.and_then(classes::hessian_list_class);
        Ok(self.builder.list(class.as_deref(), &items))
    }

    /// Reads an object or a map. Only the keys of an object are symbols.
    fn read_object(&mut self, class: Option<&str>, target: usize) -> Result<NodeId, Error> {
        let has_fields = match self.cursor.peek()? {
            tag::OBJECT_END => class.is_some_and(|class| !classes::is_map_class(class)),
            first_tag => first_tag == tag::SYMBOL,
        };
        if !has_fields {
            let entries = self.read_entries(target)?;
            return Ok(self
                .builder
                .map(class.and_then(classes::hessian_map_class), &entries));
        }

        let fields = self.read_fields(target)?;
        let fields: Vec<(&str, NodeId)> =
            fields.iter().map(|(name, node)| (&**name, *node)).collect();
        if let Some(class) = class {
            return Ok(self
                .builder
                .object(&classes::hessian_object_class(class), &fields));
        }

        // The receiver knows the class. Hessian reads such an object from a map of its fields.
        let entries: Vec<_> = fields
            .into_iter()
            .map(|(name, value)| (self.builder.str(name.to_owned()), value))
            .collect();
        Ok(self.builder.map(None, &entries))
    }

    fn read_fields(&mut self, target: usize) -> Result<Vec<(Rc<str>, NodeId)>, Error> {
        let mut fields: Vec<(Rc<str>, NodeId)> = Vec::new();
        while !self.cursor.consume_tag(tag::OBJECT_END)? {
            let name = self.read_field_name()?;

            // After a reference, fastjson2 writes the same field again with the value null.
            let is_repeated = fields
                .last()
                .is_some_and(|(last_name, _)| *last_name == name);
            if is_repeated && self.cursor.consume_tag(tag::NULL)? {
                continue;
            }

            let value = if &*name == "stackTrace" && self.has_stack_frames() {
                self.read_stack_trace()?
            } else {
                self.read_value(Some((target, PathSegment::Key(name.to_string()))))?
            };
            fields.push((name, value));
        }
        Ok(fields)
    }

    fn read_field_name(&mut self) -> Result<Rc<str>, Error> {
        if self.cursor.consume_tag(tag::SYMBOL)? {
            self.read_symbol()
        } else {
            self.cursor.read_string().map(Rc::from)
        }
    }

    fn read_entries(&mut self, target: usize) -> Result<Vec<(NodeId, NodeId)>, Error> {
        let mut entries = Vec::new();
        while !self.cursor.consume_tag(tag::OBJECT_END)? {
            let (key, text) = self.read_key()?;
            let value = self.read_value(Some((target, PathSegment::Key(text))))?;
            entries.push((key, value));
        }
        Ok(entries)
    }

    /// Reads the key of a map, and returns it with the text that a path has for it.
    fn read_key(&mut self) -> Result<(NodeId, String), Error> {
        let start = self.cursor.position;
        let key = self.read_value(None)?;

        // An enum constant is a string after its class.
        let mut cursor = Cursor {
            input: self.cursor.input,
            position: start,
        };
        if cursor.consume_tag(tag::TYPED)? {
            if tag::is_string(cursor.peek()?) {
                cursor.read_string()?;
            }
            cursor.read_integer()?;
        }

        let text = match cursor
            .read_scalar()
            .unwrap_or_default()
            .root()
            .unboxed()
            .kind()
        {
            Kind::Str(text) => text.to_owned(),
            Kind::Int(number) => number.to_string(),
            Kind::Long(number) => number.to_string(),
            _ => String::new(),
        };
        Ok((key, text))
    }

    /// Returns whether the next value is an array whose first item is a stack frame.
    fn has_stack_frames(&mut self) -> bool {
        let start = self.cursor.position;
        let mut first_field = || {
            let has_object =
                self.read_array_length().ok()? > 0 && self.cursor.consume_tag(tag::OBJECT).ok()?;
            has_object.then(|| self.read_field_name().ok())?
        };

        let name = first_field();
        self.cursor.position = start;
        name.is_some_and(|name| ["fileName", "lineNumber", "className"].contains(&&*name))
    }

    /// Reads stack frames, which have other field names than in Hessian, and no class.
    fn read_stack_trace(&mut self) -> Result<NodeId, Error> {
        let mut frames = Vec::new();
        for _ in 0..self.read_array_length()? {
            self.charge_elements(1)?;
            if !self.cursor.consume_tag(tag::OBJECT)? {
                frames.push(self.read_value(None)?);
                continue;
            }

            let mut fields = Vec::new();
            while !self.cursor.consume_tag(tag::OBJECT_END)? {
                self.charge_elements(1)?;
                fields.push((self.read_field_name()?, self.read_scalar(None)?));
            }
            let fields = fields.iter().map(|(name, value)| match &**name {
                "className" => ("declaringClass", *value),
                name => (name, *value),
            });
            let fields: Vec<_> = fields.collect();
            frames.push(self.builder.object(classes::STACK_FRAME_CLASS, &fields));
        }

        let class = format!("[{}", classes::STACK_FRAME_CLASS);
        Ok(self.builder.list(Some(&class), &frames))
    }
}
