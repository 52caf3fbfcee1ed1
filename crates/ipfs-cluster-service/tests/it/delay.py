"""Delays what this machine sends to the other test machines by argv[1] milliseconds, until standard input ends.

A route leads the packets into a TUN device, and they leave by `eth` later. Unlike netem, this needs no kernel module.
"""
import collections, fcntl, os, select, socket, struct, subprocess, sys, time

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000

delay = int(sys.argv[1]) / 1000
tun = os.open("/dev/net/tun", os.O_RDWR)
fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH", b"late", IFF_TUN | IFF_NO_PI))
wire = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
wire.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth")
with open("/proc/sys/net/ipv4/conf/eth/rp_filter", "w") as setting:
    setting.write("2")  # Answers come by another device.
subprocess.run("ip link set late up && ip route add 10.0.0.0/25 dev late", shell=True, check=True)
print("ready", flush=True)

waiting = collections.deque()
while True:
    ready, _, _ = select.select([tun, sys.stdin], [], [], max(0, waiting[0][0] - time.monotonic()) if waiting else None)
    if sys.stdin in ready:
        break
    if ready and (packet := os.read(tun, 65536))[0] >> 4 == 4:
        waiting.append((time.monotonic() + delay, packet))
    while waiting and waiting[0][0] <= time.monotonic():
        _, packet = waiting.popleft()
        wire.sendto(packet, (socket.inet_ntoa(packet[16:20]), 0))
