"""Compares Nacos 3's clients on Diwan with the same clients on Nacos 3.1."""
