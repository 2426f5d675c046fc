"""`python -m streamctl`."""

from streamctl.entry import main

if __name__ == "__main__":
    main()
