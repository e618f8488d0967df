"""Declare protobuf messages for Google's protobuf library, which parses them in C.

Use this for the few message types that occur millions of times in a WAL. The library
parses three times as fast as protobuf.py, but takes 30 ms to import.
"""

from inspect import get_annotations
from typing import TYPE_CHECKING, Any, NamedTuple, Self, cast, get_args

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto
from google.protobuf.message import DecodeError

__all__ = ["DecodeError", "Message", "field", "protobuf_message"]

_TYPES = {int: FieldDescriptorProto.TYPE_UINT64, bytes: FieldDescriptorProto.TYPE_BYTES}
_POOL = descriptor_pool.DescriptorPool()


class Message:
    """The interface of the library's message classes. Missing fields are 0 or empty."""

    if TYPE_CHECKING:

        def __init__(self, **fields: object) -> None:
            """Create a message, leaving fields that are None unset."""

        @classmethod
        def FromString(cls, data: bytes | bytearray) -> Self:
            """Parse ``data``. Raise ``DecodeError`` if it is not valid protobuf."""

        def WhichOneof(self, name: str) -> str | None: ...

        def SerializeToString(self) -> bytes: ...

        def DiscardUnknownFields(self) -> None: ...

        def ByteSize(self) -> int: ...


class _Field(NamedTuple):
    number: int
    is_kind: bool


def field(number: int, *, is_kind: bool = False) -> Any:
    """Declare a field with this number.

    Fields with ``is_kind`` form a oneof, and ``WhichOneof("kind")`` returns the one
    that is set.
    """
    return _Field(number, is_kind)


def protobuf_message[T](declaration: type[T]) -> type[T]:
    """Build a message class from declarations such as ``key: bytes = field(1)``.

    A field's type is int, bytes, another declared message, or a list of such messages.
    """
    name = declaration.__name__
    file = FileDescriptorProto(name=name)
    message = file.message_type.add(name=name)
    for attribute, annotation in get_annotations(declaration, eval_str=True).items():
        number, is_kind = getattr(declaration, attribute)
        new = message.field.add(name=attribute, number=number)
        (type_,) = get_args(annotation) or (annotation,)
        new.label = new.LABEL_OPTIONAL if type_ is annotation else new.LABEL_REPEATED
        if type_ in _TYPES:
            new.type = _TYPES[type_]
        else:
            new.type = new.TYPE_MESSAGE
            new.type_name = f".{type_.__name__}"
            if type_.__name__ not in file.dependency:
                file.dependency.append(type_.__name__)
        if is_kind:
            new.oneof_index = 0
    if any(descriptor.HasField("oneof_index") for descriptor in message.field):
        message.oneof_decl.add(name="kind")
    _POOL.Add(file)
    built = message_factory.GetMessageClass(_POOL.FindMessageTypeByName(name))
    return cast("type[T]", built)
