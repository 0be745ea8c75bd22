"""Compiles the proto files of this directory."""
import importlib
import sys
from pathlib import Path

import grpc_tools
from google.api import annotations_pb2
from grpc_tools import protoc
from peers import WORK


def compile_proto(name):
    """Writes NAME.pb to the work directory, and returns the modules with the messages and the services."""
    paths = (Path(__file__).resolve().parent, Path(annotations_pb2.__file__).parents[2], Path(grpc_tools.__file__).parent / "_proto")
    outputs = [f"--python_out={WORK.name}", f"--grpc_python_out={WORK.name}", "--include_imports", f"--descriptor_set_out={WORK.name}/{name}.pb"]
    assert protoc.main(["protoc", *(f"-I{path}" for path in paths), *outputs, f"{name}.proto"]) == 0

    sys.path.insert(0, WORK.name)
    return importlib.import_module(f"{name}_pb2"), importlib.import_module(f"{name}_pb2_grpc")
