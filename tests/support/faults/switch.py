"""The switch of network.py, a process of its own: its arguments are descriptors of TUN devices, host by host.

Each line of its input is a rule for one direction: SENDER RECEIVER DROP DELAY_S. It ends with its input. Packets between two
hosts stay in order.
"""
import heapq
import os
import random
import selectors
import sys
import time

LONGEST = 65536
TURN = 64    # packets taken from one device before the next has its turn


class Switch:
    def __init__(self, lans):
        self.lans = lans
        self.rules = {}      # (sender, receiver) -> (drop, delay)
        self.latest = {}     # ... -> when its last packet arrives
        self.waiting = []    # (when, number, receiver, packet)
        self.count = 0
        self.input = b""

    def take_rules(self):
        """False: whoever makes them is gone."""
        text = os.read(0, LONGEST)
        *lines, self.input = (self.input + text).split(b"\n")
        for line in lines:
            sender, receiver, drop, delay = line.split()
            self.rules[int(sender), int(receiver)] = float(drop), float(delay)
        return bool(text)

    def carry(self, sender):
        for _ in range(TURN):
            try:
                packet = os.read(self.lans[sender], LONGEST)
            except BlockingIOError:
                return
            receiver = packet[19] - 1 if packet[0] >> 4 == 4 and packet[16:19] == b"\x0a\x4d\x00" else -1
            if not 0 <= receiver < len(self.lans):
                continue
            drop, delay = self.rules.get((sender, receiver), (0, 0))
            if drop and random.random() < drop:
                continue
            if not delay and (sender, receiver) not in self.latest:
                self.put(receiver, packet)
                continue
            when = max(self.latest.get((sender, receiver), 0), time.monotonic() + delay)
            self.latest[sender, receiver] = when
            self.count += 1
            heapq.heappush(self.waiting, (when, self.count, receiver, packet))

    def put(self, receiver, packet):
        try:
            os.write(self.lans[receiver], packet)
        except OSError:
            pass    # as a wire does

    def deliver(self):
        """What is due; returns how long until the next is."""
        now = time.monotonic()
        while self.waiting and self.waiting[0][0] <= now:
            _, _, receiver, packet = heapq.heappop(self.waiting)
            self.put(receiver, packet)
        if not self.waiting:
            self.latest.clear()
            return None
        return self.waiting[0][0] - now

    def run(self):
        selector = selectors.DefaultSelector()
        selector.register(0, selectors.EVENT_READ)
        for number, lan in enumerate(self.lans):
            os.set_blocking(lan, False)
            selector.register(lan, selectors.EVENT_READ, number)
        while True:
            for key, _ in selector.select(self.deliver()):
                if key.data is not None:
                    self.carry(key.data)
                elif not self.take_rules():
                    return


if __name__ == "__main__":
    Switch([int(fd) for fd in sys.argv[1:]]).run()
