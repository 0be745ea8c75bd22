//! The classes of the jars, and what follows from their inheritance and their fields.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::class::ClassDeclaration;
use crate::types::signature::{Bindings, JavaTypeRef, OBJECT};

/// Maximum number of a class's supertypes that are followed.
const SUPERTYPES_MAX: usize = 256;
/// Maximum number of classes for which an enum is generated.
pub(super) const VARIANTS_MAX: usize = 32;

/// A superclass or an interface, with the type arguments that its subtype gives it.
pub(super) struct Supertype<'a> {
    pub(super) declared: JavaTypeRef,
    pub(super) declaration: Option<&'a ClassDeclaration>,
    pub(super) bindings: Bindings,
}

/// The kind of Rust type that represents a class of the jars.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum RustShape {
    Constants,
    Struct,
    /// A subclass of this list, set or map of the JDK. Java sends only its items.
    Collection(JavaTypeRef),
    /// An enum of these classes, one of which a value of the declared class has.
    Choice(Vec<String>),
    /// A dynamic value, for this reason.
    Dynamic(String),
}

pub(super) fn is_jdk_class(class: &str) -> bool {
    class.starts_with("java.") || class.starts_with("javax.") || !class.contains('.')
}

pub(super) fn is_jdk_map(class: &str) -> bool {
    class.starts_with("java.util.") && class.ends_with("Map")
}

pub(super) fn is_jdk_collection(class: &str) -> bool {
    let kinds = ["List", "Collection", "Iterable", "Queue", "Deque", "Set"];
    class.starts_with("java.")
        && class != "java.util.BitSet"
        && kinds.iter().any(|kind| class.ends_with(kind))
}

pub(super) struct ClassHierarchy<'a> {
    declarations: &'a BTreeMap<String, ClassDeclaration>,
    /// The direct subclasses and implementations of each class.
    subtypes: BTreeMap<String, Vec<&'a ClassDeclaration>>,
}

impl<'a> ClassHierarchy<'a> {
    pub(super) fn new(declarations: &'a BTreeMap<String, ClassDeclaration>) -> Self {
        let mut subtypes: BTreeMap<String, Vec<&ClassDeclaration>> = BTreeMap::new();
        for class in declarations.values() {
            for parent in class.extends.iter().chain(&class.interfaces) {
                subtypes.entry(parent.raw_name()).or_default().push(class);
            }
        }

        Self {
            declarations,
            subtypes,
        }
    }

    pub(super) fn get(&self, class: &str) -> Option<&'a ClassDeclaration> {
        self.declarations.get(class)
    }

    pub(super) fn has_subtypes(&self, class: &str) -> bool {
        self.subtypes.contains_key(class)
    }

    /// Returns a class with its own type parameters as the arguments.
    pub(super) fn generic_type(&self, class: &str) -> JavaTypeRef {
        let parameters = self
            .get(class)
            .into_iter()
            .flat_map(|declaration| &declaration.type_parameters);
        JavaTypeRef::Class(
            class.to_owned(),
            parameters.cloned().map(JavaTypeRef::Variable).collect(),
        )
    }

    fn resolve_supertype(&self, declared: JavaTypeRef) -> Supertype<'a> {
        let declaration = self.get(&declared.raw_name());
        let parameters = declaration
            .into_iter()
            .flat_map(|declaration| &declaration.type_parameters);
        Supertype {
            bindings: parameters
                .cloned()
                .zip(declared.arguments().to_vec())
                .collect(),
            declared,
            declaration,
        }
    }

    /// Returns a type followed by its superclasses, up to the first that the jars lack.
    pub(super) fn lineage(&self, declared: JavaTypeRef) -> Vec<Supertype<'a>> {
        let parent = |child: &Supertype<'a>| {
            let parent = child.declaration?.extends.as_ref()?;
            Some(self.resolve_supertype(parent.substitute(&child.bindings)))
        };
        let lineage = std::iter::successors(Some(self.resolve_supertype(declared)), parent);
        lineage.take(SUPERTYPES_MAX).collect()
    }

    /// Returns a type followed by all its superclasses and interfaces, nearest first.
    pub(super) fn supertypes(&self, declared: JavaTypeRef) -> Vec<Supertype<'a>> {
        let mut seen = BTreeSet::from([declared.raw_name()]);
        let mut supertypes = vec![self.resolve_supertype(declared)];

        for index in 0..SUPERTYPES_MAX {
            let Some(child) = supertypes.get(index) else {
                break;
            };
            let parents = child
                .declaration
                .iter()
                .flat_map(|parent| parent.extends.iter().chain(&parent.interfaces));
            let parents = parents.filter(|parent| seen.insert(parent.raw_name()));
            let parents: Vec<_> = parents
                .map(|parent| self.resolve_supertype(parent.substitute(&child.bindings)))
                .collect();
            supertypes.extend(parents);
        }
        supertypes
    }

    /// Returns the fields of a class in terms of its own type parameters, with the inherited ones.
    pub(super) fn fields(&self, class: &str) -> Vec<(&'a str, JavaTypeRef)> {
        let mut fields: Vec<(&str, JavaTypeRef)> = Vec::new();
        for ancestor in self.lineage(self.generic_type(class)) {
            for (name, declared) in ancestor
                .declaration
                .iter()
                .flat_map(|declaration| &declaration.fields)
            {
                // Hessian cannot tell a field from the inherited one that it hides.
                if fields.iter().all(|(existing, _)| existing != name) {
                    fields.push((name, declared.substitute(&ancestor.bindings)));
                }
            }
        }
        fields
    }

    /// Returns the shape of a value whose class is exactly `class`.
    pub(super) fn exact_shape(&self, class: &str) -> RustShape {
        if self
            .get(class)
            .is_some_and(|declaration| !declaration.constants.is_empty())
        {
            return RustShape::Constants;
        }
        let Some(root) = self.lineage(self.generic_type(class)).pop() else {
            return RustShape::Struct;
        };

        match &*root.declared.raw_name() {
            OBJECT | "java.lang.Record" if self.get(class).is_some() => RustShape::Struct,
            name if is_jdk_map(name) || is_jdk_collection(name) => {
                let is_used =
                    |parameter: &JavaTypeRef| root.declared.arguments().contains(parameter);
                if self.generic_type(class).arguments().iter().all(is_used) {
                    RustShape::Collection(root.declared)
                } else {
                    RustShape::Dynamic("its items do not use all its type parameters".into())
                }
            }
            name if name == class && is_jdk_class(name) => {
                RustShape::Dynamic("it has no Rust type".into())
            }
            name if name == class => RustShape::Dynamic("it is not in the jars".into()),
            name if is_jdk_class(name) => RustShape::Dynamic(format!("it extends {name}")),
            name => RustShape::Dynamic(format!("its superclass {name} is not in the jars")),
        }
    }

    /// Returns the shape of a value that is declared as `class`.
    pub(super) fn shape(&self, class: &str) -> RustShape {
        let exact = self.exact_shape(class);
        let is_abstract = self
            .get(class)
            .is_some_and(|declaration| declaration.is_abstract);
        if exact != RustShape::Struct || !is_abstract && !self.has_subtypes(class) {
            return exact;
        }

        // The value may have any subclass. Collect them breadth first, up to a limit.
        let mut family = vec![class];
        for index in 0.. {
            let Some(parent) = family.get(index).filter(|_| index <= 4 * VARIANTS_MAX) else {
                break;
            };
            for child in self.subtypes.get(*parent).into_iter().flatten() {
                if !family.contains(&&*child.name) {
                    family.push(&child.name);
                }
            }
        }

        let is_variant = |name: &&str| {
            let simple_name = name.rsplit('$').next().unwrap_or_default();
            let is_anonymous = simple_name.starts_with(|first: char| first.is_ascii_digit());
            let is_concrete = self
                .get(name)
                .is_some_and(|declaration| !declaration.is_abstract);
            is_concrete && !is_anonymous && self.exact_shape(name) == RustShape::Struct
        };

        let variants: Vec<String> = family
            .into_iter()
            .filter(is_variant)
            .map(str::to_owned)
            .collect();
        match variants.len() {
            0 => RustShape::Dynamic("the jars have no class that implements it".into()),
            1..=VARIANTS_MAX => RustShape::Choice(variants),
            _ => RustShape::Dynamic(format!("it has more than {VARIANTS_MAX} subclasses")),
        }
    }

    /// Returns the type that `subclass` has when its value is a `base` with that class's own type
    /// parameters as the arguments.
    pub(super) fn as_subtype(&self, subclass: &str, base: &str) -> JavaTypeRef {
        let generic = self.generic_type(subclass);
        let supertypes = self.supertypes(generic.clone());
        let inherited = supertypes
            .iter()
            .find(|supertype| supertype.declared.raw_name() == base);

        let inherited_bindings = inherited
            .into_iter()
            .flat_map(|supertype| &supertype.bindings);
        let bindings = inherited_bindings.filter_map(|(parameter, argument)| match argument {
            JavaTypeRef::Variable(subclass_parameter) => Some((
                subclass_parameter.clone(),
                JavaTypeRef::Variable(parameter.clone()),
            )),
            _ => None,
        });
        generic.substitute(&bindings.collect())
    }

    /// Adds the structs that a type can hold, each with whether no collection lies between.
    fn collect_held_structs(
        &self,
        declared: &JavaTypeRef,
        is_direct: bool,
        held_structs: &mut Vec<(String, bool)>,
    ) {
        let class = declared.raw_name();
        match (declared, self.shape(&class)) {
            (JavaTypeRef::Array(element), _) => {
                return self.collect_held_structs(element, false, held_structs);
            }
            (_, RustShape::Struct) => held_structs.push((class.clone(), is_direct)),
            (_, RustShape::Choice(variants)) => {
                held_structs.extend(variants.into_iter().map(|variant| (variant, is_direct)))
            }
            _ => {}
        }

        for argument in declared.arguments() {
            self.collect_held_structs(argument, is_direct && !is_jdk_class(&class), held_structs);
        }
    }

    /// Returns whether a struct is on a cycle with a field that is not a collection, such as a link
    /// to a parent. Its values may then refer to themselves.
    pub(super) fn is_on_direct_cycle(&self, class: &str) -> bool {
        let mut seen = BTreeSet::new();
        let mut pending = vec![(class.to_owned(), false)];

        while let Some((current, has_link)) = pending.pop() {
            let mut held_structs = Vec::new();
            for (_, declared) in self.fields(&current) {
                self.collect_held_structs(&declared, true, &mut held_structs);
            }
            let successors = held_structs
                .into_iter()
                .map(|(class, is_direct)| (class, has_link || is_direct));
            pending.extend(successors.filter(|successors| seen.insert(successors.clone())));
        }
        seen.contains(&(class.to_owned(), true))
    }
}
