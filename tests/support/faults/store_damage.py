"""Damage to the write-ahead log of a node that does not run."""


def log_file(node):
    return max((node.data_dir / "store/log").glob("*.log"), key=lambda path: path.stat().st_size)


def cut_in_half(node):
    path = log_file(node)
    content = path.read_bytes()
    path.write_bytes(content[:len(content) // 2])


def flip_a_bit(node):
    path = log_file(node)
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)
