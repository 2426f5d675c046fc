"""A DNS server for the trial's machines, which can fall silent or deny every name."""

import socket
import struct
import threading

ANSWERS, SILENT, DENIES = "answers", "silent", "denies"

_HEADER = struct.Struct("!2s5H")
_ADDRESS = struct.Struct("!3HIH4s")
_FOUND, _NO_SUCH_NAME = 0x8580, 0x8583
_SAME_NAME, _TYPE_A, _INTERNET, _TTL_S = 0xC00C, 1, 1, 5


class NameServer:
    """Serves `ips`, a mapping from names to IPv4 addresses."""

    def __init__(self, ip, ips):
        self.ips, self.mode = ips, ANSWERS
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.bind((ip, 53))
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self):
        while True:
            query, sender = self._socket.recvfrom(512)
            if self.mode != SILENT:
                self._socket.sendto(self._answer(query), sender)

    def _answer(self, query):
        labels, at = [], _HEADER.size
        while size := query[at]:
            labels.append(query[at + 1 : at + 1 + size].decode().lower())
            at += 1 + size
        ip = self.ips.get(".".join(labels)) if self.mode == ANSWERS else None
        records = []
        if ip and int.from_bytes(query[at + 1 : at + 3]) == _TYPE_A:
            records.append(_ADDRESS.pack(_SAME_NAME, _TYPE_A, _INTERNET, _TTL_S, 4, socket.inet_aton(ip)))
        header = _HEADER.pack(query[:2], _FOUND if ip else _NO_SUCH_NAME, 1, len(records), 0, 0)
        return b"".join([header, query[_HEADER.size : at + 5], *records])
