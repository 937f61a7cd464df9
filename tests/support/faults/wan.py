"""The line between a plant and the cloud: a TCP proxy on loopback that also balances over the cloud's nodes.

    with Wan([port1, port2]) as wan:       # connect to wan.port
        wan.shape(rtt_s=0.3, bits_per_s=1e6)
        wan.cut()                          # or blackhole()
        wan.restore()

It works on byte streams, so it needs no privileges and cannot lose single packets.
"""
import asyncio
import contextlib
import itertools
import socket
import threading
import time

from support.nodes.ports import free_port

UP, DOWN = 0, 1
QUEUE_S = 0.1    # what the line's router buffers


class Connection:
    def __init__(self, *writers):
        self.writers, self.is_forgotten = writers, False

    def abort(self):
        for writer in self.writers:
            writer.transport.abort()


class Wan:
    def __init__(self, targets):
        self.port, self.targets = free_port(), list(targets)
        self.delay_s, self.bytes_per_s = 0.0, None
        self.carried = [0, 0]       # bytes delivered, by direction
        self.connected_at = None    # the first connection since the line was restored
        self.target = None          # the port that the newest connection went to
        self._turns = itertools.count()
        self._free_at = [0.0, 0.0]
        self._connections, self._is_cut = set(), False
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)

    def __enter__(self):
        self._thread.start()
        self._call(self._listen())
        return self

    def __exit__(self, *_):
        self._call(self._close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def shape(self, rtt_s=0.0, bits_per_s=None):
        """All connections share the rate."""
        self.delay_s, self.bytes_per_s = rtt_s / 2, bits_per_s and bits_per_s / 8

    def cut(self):
        """Connections end at once, and what is on the line is lost."""
        self._call(self._set(is_cut=True))

    def blackhole(self, forget=False):
        """Nothing passes, and neither end is told. forget: today's connections stay silent for good, as after a firewall's
        restart; otherwise they go on when the line is restored."""
        self._call(self._set(is_silent=True, forget=forget))

    def restore(self):
        self._call(self._set())

    def _call(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(60)

    async def _listen(self):
        self._passes = asyncio.Event()
        self._passes.set()
        listener = socket.create_server(("127.0.0.1", self.port), backlog=1024)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32768)    # or loopback's buffers hold many seconds of a slow line
        self._server = await asyncio.start_server(self._serve, sock=listener, limit=16384, backlog=1024)

    async def _close(self):
        self._server.close()
        await self._set(is_cut=True)
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _set(self, is_cut=False, is_silent=False, forget=False):
        self._is_cut, self.connected_at = is_cut, None
        (self._passes.clear if is_silent else self._passes.set)()
        for connection in self._connections:
            connection.is_forgotten |= forget
            if is_cut:
                connection.abort()

    async def _open_target(self):
        first = next(self._turns)
        for i in range(len(self.targets)):
            with contextlib.suppress(OSError):
                port = self.targets[(first + i) % len(self.targets)]
                streams = await asyncio.open_connection("127.0.0.1", port)
                self.target = port
                return streams
        return None

    async def _serve(self, reader, writer):
        connection = Connection(writer)
        self._connections.add(connection)
        try:
            await self._passes.wait()
            if not self._is_cut and (far := await self._open_target()):
                connection.writers = writer, far[1]
                self.connected_at = self.connected_at or time.monotonic()
                if not self._is_cut:
                    await asyncio.gather(self._carry(connection, UP, reader, far[1]), self._carry(connection, DOWN, far[0], writer))
        except asyncio.CancelledError:
            pass
        finally:
            connection.abort()
            self._connections.discard(connection)

    async def _carry(self, connection, direction, reader, writer):
        line = asyncio.Queue(1024)
        delivering = asyncio.create_task(self._deliver(connection, direction, line, writer))
        with contextlib.suppress(OSError):
            while data := await reader.read(2920 if self.bytes_per_s else 65536):
                now = time.monotonic()
                sent_at = max(now, self._free_at[direction]) + len(data) / self.bytes_per_s if self.bytes_per_s else now
                self._free_at[direction] = sent_at
                await line.put((sent_at + self.delay_s, data))
                if sent_at - now > QUEUE_S:
                    await asyncio.sleep(sent_at - now - QUEUE_S)
        await line.put((time.monotonic() + self.delay_s, b""))
        await delivering

    async def _deliver(self, connection, direction, line, writer):
        data = True
        while data:
            due, data = await line.get()
            if due > time.monotonic():
                await asyncio.sleep(due - time.monotonic())
            await self._passes.wait()
            if connection.is_forgotten or writer.is_closing():
                continue
            if not data:
                writer.close()
                continue
            writer.write(data)
            self.carried[direction] += len(data)
            with contextlib.suppress(OSError):
                await writer.drain()
