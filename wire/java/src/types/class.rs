//! Parser for Java class files, which extracts the class name, its fields and its interface methods
//! (Java Virtual Machine Specification, chapter 4).

use std::collections::BTreeMap;

use super::constants::{ByteReader, ConstantPool};
use super::initialisers::{self, InitialValue};
use super::signature::{JavaTypeRef, SignatureParser};

/// Maximum size of a class file.
pub(super) const CLASS_BYTES_MAX: usize = 8 << 20;

const INTERFACE: u16 = 0x0200;
const ABSTRACT: u16 = 0x0400;
const STATIC: u16 = 0x0008;
const TRANSIENT: u16 = 0x0080;
const SYNTHETIC: u16 = 0x1000;
const ENUM: u16 = 0x4000;

/// A class as its class file declares it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClassDeclaration {
    pub(crate) name: String,
    pub(crate) is_interface: bool,
    pub(crate) is_abstract: bool,
    pub(crate) type_parameters: Vec<String>,
    pub(crate) extends: Option<JavaTypeRef>,
    pub(crate) interfaces: Vec<JavaTypeRef>,
    /// The serialized fields, in the order of their declaration.
    pub(crate) fields: Vec<(String, JavaTypeRef)>,
    /// The values that the constructor without parameters gives to fields.
    pub(crate) initial_values: BTreeMap<String, InitialValue>,
    /// Constant names, if the class is an enum.
    pub(crate) constants: Vec<String>,
    /// The methods, if the class is an interface.
    pub(crate) methods: Vec<Method>,
}

#[derive(Clone, Debug)]
pub(crate) struct Method {
    pub(crate) name: String,
    /// The method's own type parameters, each with its bound.
    pub(crate) type_parameters: Vec<(String, JavaTypeRef)>,
    pub(crate) parameters: Vec<JavaTypeRef>,
    /// The parameter types without generics, which requests name.
    pub(crate) erased: Vec<String>,
    /// The parameter names. They are only present if the class was compiled with `-parameters`.
    pub(crate) names: Vec<String>,
    /// The return type, or `None` for `void`.
    pub(crate) result: Option<JavaTypeRef>,
    pub(crate) exceptions: Vec<String>,
}

/// The attributes of a class, a field or a method.
#[derive(Default)]
struct Attributes<'a> {
    signature: Option<&'a str>,
    names: Vec<String>,
    exceptions: Vec<String>,
    code: Option<ByteReader<'a>>,
}

/// A field or a method.
struct Member<'a> {
    flags: u16,
    name: &'a str,
    descriptor: &'a str,
    attributes: Attributes<'a>,
}

impl<'a> Attributes<'a> {
    fn read(reader: &mut ByteReader<'a>, constants: &ConstantPool<'a>) -> Option<Self> {
        let mut attributes = Self::default();
        for _ in 0..reader.read_u16()? {
            let name = constants.text_at(reader.read_u16()?);
            let mut content = reader.read_length_prefixed()?;

            match name {
                Some("Signature") => attributes.signature = constants.text_at(content.read_u16()?),
                Some("Exceptions") => {
                    attributes.exceptions = read_class_list(&mut content, constants)?
                }
                Some("Code") => {
                    attributes.code = content.take(4).and_then(|_| content.read_length_prefixed())
                }
                Some("MethodParameters") => {
                    for _ in 0..content.read_u8()? {
                        let name = constants.text_at(content.read_u16()?).unwrap_or_default();
                        attributes.names.push(name.to_owned());
                        content.read_u16()?;
                    }
                }
                _ => {}
            }
        }
        Some(attributes)
    }
}

impl<'a> Member<'a> {
    fn read(reader: &mut ByteReader<'a>, constants: &ConstantPool<'a>) -> Option<Self> {
        Some(Self {
            flags: reader.read_u16()?,
            name: constants.text_at(reader.read_u16()?)?,
            descriptor: constants.text_at(reader.read_u16()?)?,
            attributes: Attributes::read(reader, constants)?,
        })
    }

    fn signature(&self) -> SignatureParser<'a> {
        SignatureParser(self.attributes.signature.unwrap_or(self.descriptor))
    }

    fn into_method(self) -> Option<Method> {
        let mut signature = self.signature();
        let type_parameters = signature.read_type_parameters()?;
        signature.consume_char('(').then_some(())?;
        let parameters = signature.by_ref().collect();
        signature.consume_char(')').then_some(())?;

        let erased = SignatureParser(self.descriptor.strip_prefix('(')?);
        Some(Method {
            name: self.name.to_owned(),
            type_parameters,
            parameters,
            erased: erased.map(|parameter| parameter.raw_name()).collect(),
            names: self.attributes.names,
            result: signature.next(),
            exceptions: self.attributes.exceptions,
        })
    }
}

/// Reads a counted list of classes.
fn read_class_list(
    reader: &mut ByteReader<'_>,
    constants: &ConstantPool<'_>,
) -> Option<Vec<String>> {
    let mut names = Vec::new();
    for _ in 0..reader.read_u16()? {
        names.extend(constants.class_at(reader.read_u16()?));
    }
    Some(names)
}

/// Parses a class file. Returns `None` if it is invalid.
pub(crate) fn parse_class_file(bytes: &[u8]) -> Option<ClassDeclaration> {
    let mut reader = ByteReader(bytes.strip_prefix(b"\xca\xfe\xba\xbe")?);

    // The minor and major version are skipped.
    reader.take(4)?;
    let constants = ConstantPool::read(&mut reader)?;
    let flags = reader.read_u16()?;
    let mut class = ClassDeclaration {
        is_interface: flags & INTERFACE != 0,
        is_abstract: flags & ABSTRACT != 0,
        name: constants.class_at(reader.read_u16()?)?,
        extends: constants
            .class_at(reader.read_u16()?)
            .as_deref()
            .map(JavaTypeRef::class),
        interfaces: read_class_list(&mut reader, &constants)?
            .iter()
            .map(|item| JavaTypeRef::class(item))
            .collect(),
        ..ClassDeclaration::default()
    };

    // Keep the enum constants, and the fields that Java serializes.
    for _ in 0..reader.read_u16()? {
        let field = Member::read(&mut reader, &constants)?;
        if field.flags & ENUM != 0 {
            class.constants.push(field.name.to_owned());
        } else if field.flags & (STATIC | TRANSIENT | SYNTHETIC) == 0 && flags & ENUM == 0 {
            let declared = field
                .signature()
                .next()
                .or_else(|| SignatureParser(field.descriptor).next());
            class.fields.push((field.name.to_owned(), declared?));
        }
    }

    // Keep an interface's methods, and the field values that the default constructor sets.
    for _ in 0..reader.read_u16()? {
        let method = Member::read(&mut reader, &constants)?;
        if class.is_interface && method.flags & (STATIC | SYNTHETIC) == 0 {
            class.methods.extend(method.into_method());
        } else if let ("<init>", "()V") = (method.name, method.descriptor)
            && let Some(code) = method.attributes.code
        {
            class.initial_values = initialisers::read_initial_values(code, &constants);
        }
    }

    // A generic signature has the supertypes with their type arguments, so it takes precedence.
    let signature = Attributes::read(&mut reader, &constants).and_then(|item| item.signature);
    if let Some(mut signature) = signature.map(SignatureParser)
        && let Some(parameters) = signature.read_type_parameters()
    {
        class.type_parameters = parameters.into_iter().map(|(name, _)| name).collect();
        class.extends = signature.next().or(class.extends);
        class.interfaces = signature.collect();
    }
    Some(class)
}
