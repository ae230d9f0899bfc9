"""`flame.experiment` with `kernels: fused`. Its time includes the compiler's."""

from bench.peers.study.on_flame import main

if __name__ == "__main__":
    main("fused")
